// Command onepassword-sdk logs in with 1Password's Go SDK once for each token among its arguments.
// It opens no connection: every request gets status 401. It prints each login's requests and error as JSON.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"

	"github.com/1password/onepassword-sdk-go"
)

type request struct {
	Method  string      `json:"method"`
	URL     string      `json:"url"`
	Headers http.Header `json:"headers"`
	Body    string      `json:"body"`
}

type login struct {
	Requests []request `json:"requests"`
	Error    string    `json:"error"`
}

func (l *login) RoundTrip(sent *http.Request) (*http.Response, error) {
	var body bytes.Buffer
	if sent.Body != nil {
		if _, err := body.ReadFrom(sent.Body); err != nil {
			return nil, err
		}
	}
	l.Requests = append(l.Requests, request{sent.Method, sent.URL.String(), sent.Header, body.String()})
	return &http.Response{StatusCode: http.StatusUnauthorized, Body: io.NopCloser(bytes.NewBufferString("{}"))}, nil
}

func main() {
	var logins []*login
	for _, token := range os.Args[1:] {
		current := &login{Requests: []request{}}
		http.DefaultTransport = current
		_, err := onepassword.NewClient(context.Background(),
			onepassword.WithServiceAccountToken(token), onepassword.WithIntegrationInfo("1Password SDK", "v1.0.0"))
		if err != nil {
			current.Error = err.Error()
		}
		logins = append(logins, current)
	}
	if err := json.NewEncoder(os.Stdout).Encode(logins); err != nil {
		log.Fatal(err)
	}
}
