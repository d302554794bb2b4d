package main

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"slices"
	"text/template"
	"time"
	"unicode/utf8"

	api "github.com/external-secrets/external-secrets/apis/externalsecrets/v1"
	eso "github.com/external-secrets/external-secrets/pkg/template/v2"
	"github.com/huandu/xstrings"
	corev1 "k8s.io/api/core/v1"
)

// The sprig fork of 0.16.2 starts with a lower-case letter; sprig itself and External Secrets 2.9 do not.
func init() {
	eso.FuncMap()["camelcase"] = xstrings.ToPascalCase
}

func functionRecords() (records []record) {
	for _, name := range slices.Sorted(maps.Keys(eso.FuncMap())) {
		records = append(records, record{"name": name})
	}
	return records
}

func render(source, missingKey string, data any) record {
	parsed, err := template.New("t").Option("missingkey=" + missingKey).Funcs(eso.FuncMap()).Parse(source)
	if err != nil {
		return record{"in": source, "parseError": err.Error()}
	}
	var out bytes.Buffer
	if err := parsed.Execute(&out, data); err != nil {
		return record{"in": source, "runError": err.Error()}
	}
	if !utf8.Valid(out.Bytes()) {
		return record{"in": source, "outBase64": out.Bytes()}
	}
	return record{"in": source, "out": out.String()}
}

func values(file string) (data map[string]string) {
	check(json.Unmarshal(read(golden+file), &data))
	return data
}

func rendered(sources []string) (records []record) {
	data := values("data.json")
	maps.Copy(data, values("test_keys.json"))
	for _, source := range sources {
		records = append(records, render(source, "error", data))
	}
	return records
}

// nestedRecords renders as the webhook provider does.
func nestedRecords() (records []record) {
	data := map[string]map[string]string{"auth": values("data.json")}
	for _, source := range cases("nested") {
		records = append(records, render(source, "default", data))
	}
	return records
}

func yamlRecords() (records []record) {
	for _, source := range cases("keys_and_values") {
		secret := corev1.Secret{Data: map[string][]byte{}}
		templates := map[string][]byte{"t": []byte(source)}
		one := record{"in": source}
		if eso.Execute(templates, nil, api.TemplateScopeKeysAndValues, api.TemplateTargetData, &secret) == nil {
			out := map[string]string{}
			for key, value := range secret.Data {
				out[key] = string(value)
			}
			one["out"] = out
		}
		records = append(records, one)
	}
	return records
}

// bench prints the output and the mean time of one render.
func bench(source string) {
	data := map[string][]byte{}
	for key, value := range values("data.json") {
		data[key] = []byte(value)
	}
	secret := corev1.Secret{Data: map[string][]byte{}}
	templates := map[string][]byte{"t": []byte(source)}
	const rounds = 3000
	started := time.Now()
	for range rounds {
		check(eso.Execute(templates, data, api.TemplateScopeValues, api.TemplateTargetData, &secret))
	}
	seconds := time.Since(started).Seconds() / rounds
	check(json.NewEncoder(os.Stdout).Encode(record{"seconds": seconds, "out": string(secret.Data["t"])}))
}
