package main

import "github.com/tidwall/gjson"

const modifiers = `@this @reverse @keys @values @flatten @flatten:{"deep":true} @join @join:{"preserve":true} @valid @ugly
	@pretty @pretty:{"sortKeys":true,"indent":"\t","prefix":"·","width":20} @tostr @fromstr @group @dig:id @nope`

// component returns a step that often, but not always, exists in the current value.
func component(current gjson.Result, depth int) string {
	switch choice := random.Intn(20); {
	case choice < 4:
		return pick(modifiers)
	case choice < 5 && depth < 2:
		return "[" + path(current, depth+1) + "," + path(current, depth+1) + "]"
	case choice < 6 && depth < 2:
		return "{" + pick(`∅ "x": y:`) + path(current, depth+1) + "," + path(current, depth+1) + "}"
	case choice < 9:
		return pick(`id id name tags 0 # * ?d u*s t\*g n\a* ∅ !true !"s" !12 ![1] !no #( {a é a.b`)
	case current.IsArray() && choice < 15:
		return pick(`0 1 2 9 # # #.id #.tags #.name`)
	case current.IsArray():
		test := pick(`== = != < <= > >= % !% ·==·`) + pick(`1 2 "ann" "a*" "x" bob true false ~true ~false ~null ~* "b\u006fb"`)
		return "#(" + pick(`id id name name on ∅ tags.# tags.#(=="x")`) + []string{"", test}[min(1, random.Intn(6))] + pick(`) )#`)
	case current.IsObject() && len(current.Map()) > 0:
		keys := current.Get("@keys").Array()
		return gjson.Escape(keys[random.Intn(len(keys))].String())
	}
	return pick(`id name @fromstr @this`)
}

func path(document gjson.Result, depth int) string {
	text := component(document, depth)
	for range random.Intn(5 - 2*depth) {
		current := document.Get(text)
		if current.Type != gjson.JSON && random.Intn(4) != 0 {
			break
		}
		text += pick(`. . |`) + component(current, depth)
	}
	return text
}

// gjsonRecords lists each document, followed by its paths.
func gjsonRecords() (records []record) {
	for index, document := range cases("documents") {
		records = append(records, record{"document": document})
		seen := map[string]bool{}
		for range *scale * max(60, 900>>index) {
			source := path(gjson.Parse(document), 0)
			if random.Intn(20) == 0 {
				source = ".." + pick(`0. 1. #.`) + source
			}
			if seen[source] {
				continue
			}
			seen[source] = true
			one := record{"in": source}
			if found := gjson.Get(document, source); found.Exists() {
				one["out"] = found.String()
			}
			records = append(records, one)
		}
	}
	return records
}
