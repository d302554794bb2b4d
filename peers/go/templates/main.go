// Command templates records the results of External Secrets' template engine, Go's regexp and gjson
// as golden files, and times the template engine.
//
// The engine is that of External Secrets 0.16.2, built with the cast, mergo and semver versions of 2.9.
package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"log"
	"math/rand"
	"os"
	"path/filepath"
	"strings"
	"time"
)

var (
	root  = flag.String("root", ".", "root of the repository")
	seed  = flag.Int64("seed", 1, "seed of the generated cases")
	scale = flag.Int("scale", 1, "multiplier of the number of generated cases")
	timed = flag.String("bench", "", "time this template instead of recording")

	random *rand.Rand
)

const golden = "crates/template/tests/golden/"

type record map[string]any

func main() {
	flag.Parse()
	time.Local = time.UTC
	if *timed != "" {
		bench(*timed)
		return
	}
	write(golden+"functions.jsonl", functionRecords)
	for _, name := range []string{"language", "library", "manifests", "errors"} {
		write(golden+name+".jsonl", func() []record { return rendered(cases(name)) })
	}
	write(golden+"generated.jsonl", func() []record { return rendered(generatedTemplates()) })
	write(golden+"nested.jsonl", nestedRecords)
	write(golden+"keys_and_values.jsonl", yamlRecords)
	write(golden+"regexp.jsonl", regexpRecords)
	write("crates/providers/tests/golden/gjson.jsonl", gjsonRecords)
}

func write(path string, records func() []record) {
	random = rand.New(rand.NewSource(*seed))
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	for _, one := range records() {
		check(encoder.Encode(one))
	}
	check(os.WriteFile(filepath.Join(*root, path), out.Bytes(), 0o644))
}

func read(path string) []byte {
	content, err := os.ReadFile(filepath.Join(*root, path))
	check(err)
	return content
}

// cases reads one case per line. The character ⏎ stands for a line break.
func cases(name string) (all []string) {
	for line := range strings.Lines(string(read("peers/go/templates/cases/" + name + ".txt"))) {
		all = append(all, strings.ReplaceAll(strings.TrimSuffix(line, "\n"), "⏎", "\n"))
	}
	return all
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// pick returns one of the choices, which are separated by white space.
// The character · stands for a space and ∅ for the empty string.
func pick(choices string) string {
	all := strings.Fields(choices)
	return strings.NewReplacer("·", " ", "∅", "", "⏎", "\n").Replace(all[random.Intn(len(all))])
}

// several concatenates between one and most choices.
func several(most int, choices string) (text string) {
	for range 1 + random.Intn(most) {
		text += pick(choices)
	}
	return text
}
