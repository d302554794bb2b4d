// Prints, as one JSON array, what Docker Compose's parser reads from each .env file that is named.
// A file that it rejects is null.
package main

import (
	"bytes"
	"encoding/json"
	"log"
	"os"

	"github.com/compose-spec/compose-go/v2/dotenv"
)

func main() {
	var results []map[string]string
	for _, path := range os.Args[1:] {
		content, err := os.ReadFile(path)
		if err != nil {
			log.Fatal(err)
		}
		values, err := dotenv.Parse(bytes.NewReader(content))
		if err != nil {
			values = nil
		}
		results = append(results, values)
	}
	if err := json.NewEncoder(os.Stdout).Encode(results); err != nil {
		log.Fatal(err)
	}
}
