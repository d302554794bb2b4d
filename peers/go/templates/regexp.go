package main

import "regexp"

const atoms = `a a b b c é K . . - _ / · \. \- \/ \d \D \w \w \W \s \S \b \B ^ $ \A \z \pL \PL \p{Lu} \p{^Greek} \x61 \x{e9}
	\141 \Qa.\E \n \< { } ] # & ~ {,2}`
const members = `a b a-c A-Z 0-9 \w \W \d \s - . _ / ^ & && ~~ -- [ \] é \pL [:alpha:] [:^digit:] \n \x41-\x5a`

func pattern(depth int) (text string) {
	for range 1 + random.Intn(3) {
		switch choice := random.Intn(40); {
		case choice == 0:
			text += pick(`( ) [ \ \C \Z \1 \x4 \x+1 (?=a) (?<!a) [[:foo:]] \p{Foo} a{2,1} a{1001} (?--i) (?P<>a)`)
		case choice < 9:
			text += pick(`[ [ [^`) + several(3, members) + "]"
		case choice < 19 && depth < 2:
			text += pick(`( ( ( (?: (?P<n> (?<key> (?P<1x> (?i: (?s-i:`) + pattern(depth+1) + ")"
		default:
			text += pick(atoms)
		}
		text += pick(`∅ ∅ ∅ ∅ ∅ ∅ * + ? *? +? {2} {0,2} {1,} |`)
	}
	return text
}

func regexpRecords() (records []record) {
	for range 800 * *scale {
		source := pick(`∅ ∅ ∅ ∅ ∅ ∅ ∅ (?i) (?m) (?s) (?U) (?ii) (?)`) + pattern(0)
		one := record{"in": source}
		if compiled, err := regexp.Compile(source); err == nil {
			text := several(10, `a a b b c A k é É λ 1 ١ - _ . / · ⏎ & ∅`)
			with := "<" + several(3, `$0 $1 $2 ${1} $1x $01 $n ${key} $key_ $$ $ ${ ${n x \1 -`) + ">"
			one["text"], one["with"] = text, with
			one["match"], one["out"] = compiled.MatchString(text), compiled.ReplaceAllString(text, with)
		}
		records = append(records, one)
	}
	return records
}
