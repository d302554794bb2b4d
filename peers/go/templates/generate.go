package main

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"

	eso "github.com/external-secrets/external-secrets/pkg/template/v2"
)

// Functions that depend on time, randomness or map order, or that need real input. See cases/library.txt.
var notGenerated = regexp.MustCompile(`(?i)^(rand|gen|now|ago|shuffle|uuid|bcrypt|htpasswd|derive|keys|values|` +
	`date$|date_?in|htmlDate|fromYaml|durationRound|getHost|build|jwk)|pkcs12|AES`)

const (
	integers = `0 1 2 3 5 8 -1 -4 12`
	scalars  = `0 7 -3 255 1.5 -2.25 1e6 0.1 12345678.9 1e-7 true false nil "" "x" "42" "3.7" "0x1f" "é\"<" "010" (add·1·2)`
	lists    = `(list) (list·1·2·3) (list·"b"·""·"a"·"b") (list·1·nil·"x"·1.0) (splitList·","·"c,a,b") (until·4) (list·(list·1)·(dict))`
	dicts    = `(dict) (dict·"a"·1·"b"·"") (dict·"a"·(dict·"x"·1·"y"·0)·"b"·2) (dict·"a"·(dict·"y"·5)·"b"·nil)
		(dict·"a"·(list·1)·"b"·false) (dict·"a"·(list)·"b"·(dict))`
	letters = `a b a b A HTTP Id foo Bar 2 64 _ - · · . / .. ⏎ é Ü ß 日 $ < ' " =`
	instant = `(toDate·"2006-01-02T15:04:05Z07:00"·"2024-02-29T23:04:05.12+05:30") (toDate·"2006-01-02"·"1999-01-03")`
	layouts = `2006 06 01 1 Jan January 02 2 _2 002 Mon Monday 15 03 3 04 05 5 .000 .999 PM pm Z07:00 -0700 -07 · - : T`
)

func argument(parameter reflect.Type) string {
	switch parameter.Kind() {
	case reflect.String:
		return strconv.Quote([]string{pick(`a b ∅ , · /`), several(9, letters)}[random.Intn(2)])
	case reflect.Int:
		return pick(integers)
	case reflect.Float64:
		return pick(`0.5 0.1 1`)
	case reflect.Bool:
		return pick(`true false`)
	case reflect.Map:
		return pick(dicts)
	case reflect.Struct:
		return pick(instant)
	default:
		return pick([]string{scalars, scalars, lists, lists, dicts}[random.Intn(5)])
	}
}

func call(name string, function reflect.Type) string {
	for index := range function.NumIn() {
		if !function.IsVariadic() || index < function.NumIn()-1 {
			name += " " + argument(function.In(index))
			continue
		}
		for range random.Intn(3) {
			name += " " + argument(function.In(index).Elem())
		}
	}
	return fmt.Sprintf(`{{ $r := %s }}{{ typeOf $r }} {{ $r }} {{ toJson $r }}`, name)
}

func version(numbers string) string {
	text := pick(`∅ ∅ v`) + pick(numbers)
	for range min(2, random.Intn(4)) {
		text += "." + pick(numbers)
	}
	return text + pick(`∅ ∅ ∅ ∅ ∅ -0 -rc.1 +b`)
}

func constraint() string {
	return pick(`∅ = != > < >= <= ~ ~> ^ >=·`) + version(`0 0 1 1 2 x *`)
}

func generatedTemplates() (sources []string) {
	functions := eso.FuncMap()
	for _, name := range slices.Sorted(maps.Keys(functions)) {
		for range 5 * *scale {
			if !notGenerated.MatchString(name) {
				sources = append(sources, call(name, reflect.TypeOf(functions[name])))
			}
		}
	}
	add := func(format string, arguments ...any) { sources = append(sources, fmt.Sprintf(format, arguments...)) }
	for range 60 * *scale {
		flags := func() string { return "%" + several(2, `∅ ∅ + - # 0 ·`) + pick(`∅ 3 9`) + pick(`∅ ∅ .0 .2`) }
		add(`{{ printf %q %s }}`, flags()+pick(`v v d s q t f e g G T c o U`), pick(scalars+" "+lists))
		add(`{{ printf %q %s }}`, flags()+pick(`x X b O d`), pick(integers+` "aé" ""`))
		add(`{{ printf %q 2 "s" 3 }}`, several(7, `% % %d %s [1] [3] [9] * . 2 d`))
		add(`{{ %s %q }}`, pick(`snakecase kebabcase camelcase`), several(7, letters))
		add(`{{ b64dec %[1]q }} {{ b32dec %[1]q }}`, several(6, `MFRG MY M = == ==== ⏎ !`))
		add(`{{ semverCompare %q %q }}`, constraint(), version(`0 1 2`))
		add(`{{ semverCompare %q %q }}`, constraint()+pick(`, · ·||·`)+constraint(), version(`0 1 2`))
		add(`{{ $s := %s.Format %q }}{{ $s }} {{ toDate %[2]q $s }}`, pick(instant), several(6, layouts))
		add(`{{ %s %s %s }}`, pick(`eq ne lt ge and or index print urlquery js html`), pick(scalars+" "+lists), pick(scalars))
		add(`{{ $x := 1 }}{{%s}}`, several(7, `· · · .a· $x $x· := = | ( ) "s" 1 - }}{{ -}}·{{-· if· else end range· with· print· nil , /* */`))
	}
	return sources
}
