// Command onepassword-sdk runs 1Password's Go SDK against a mock, once for each token.
//
//	onepassword-sdk URL TOKEN...
//
// Every request goes to URL, whatever its host. After a login it reads the item "db" of the first vault,
// then creates, updates and deletes the item "new". It prints each run's requests, values and error as JSON.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"runtime"

	"github.com/1password/onepassword-sdk-go"
)

type request struct {
	Method  string      `json:"method"`
	URL     string      `json:"url"`
	Headers http.Header `json:"headers"`
	Body    string      `json:"body"`
}

type run struct {
	Requests []request `json:"requests"`
	Values   []string  `json:"values"`
	Error    string    `json:"error"`

	mock *url.URL
}

var transport http.Transport

func (r *run) RoundTrip(sent *http.Request) (*http.Response, error) {
	var body bytes.Buffer
	if sent.Body != nil {
		if _, err := body.ReadFrom(sent.Body); err != nil {
			return nil, err
		}
	}
	r.Requests = append(r.Requests, request{sent.Method, sent.URL.String(), sent.Header, body.String()})
	forwarded := sent.Clone(sent.Context())
	forwarded.Host, forwarded.URL.Scheme, forwarded.URL.Host = sent.URL.Host, r.mock.Scheme, r.mock.Host
	forwarded.Body, forwarded.ContentLength = http.NoBody, int64(body.Len())
	if body.Len() > 0 {
		forwarded.Body = io.NopCloser(&body)
	}
	return transport.RoundTrip(forwarded)
}

// get finds an item by its title, as the External Secrets Operator does.
func get(ctx context.Context, items onepassword.ItemsAPI, vault, title string) (onepassword.Item, error) {
	overviews, err := items.List(ctx, vault)
	if err != nil {
		return onepassword.Item{}, err
	}
	for _, overview := range overviews {
		if overview.Title == title {
			return items.Get(ctx, vault, overview.ID)
		}
	}
	return onepassword.Item{}, errNoItem
}

var errNoItem = errors.New("no such item")

func (r *run) use(ctx context.Context, token string) error {
	client, err := onepassword.NewClient(ctx,
		onepassword.WithServiceAccountToken(token), onepassword.WithIntegrationInfo("1Password SDK", "v1.0.0"))
	if err != nil {
		return err
	}
	// The SDK logs out when the client is collected, even while its items API is in use.
	defer runtime.KeepAlive(client)
	vaults, err := client.Vaults().List(ctx)
	if err != nil {
		return err
	}
	vault, items := vaults[0], client.Items()
	read := func(title string) error {
		value, err := client.Secrets().Resolve(ctx, "op://"+vault.Title+"/"+title+"/password")
		r.Values = append(r.Values, value)
		return err
	}
	if err := read("db"); err != nil {
		return err
	}
	if _, err := get(ctx, items, vault.ID, "new"); !errors.Is(err, errNoItem) {
		return errors.Join(errors.New("the item must not exist"), err)
	}
	field := onepassword.ItemField{
		ID: "password", Title: "password", FieldType: onepassword.ItemFieldTypeConcealed, Value: "created",
	}
	if _, err := items.Create(ctx, onepassword.ItemCreateParams{
		Category: onepassword.ItemCategoryServer, VaultID: vault.ID, Title: "new",
		Fields: []onepassword.ItemField{field},
	}); err != nil {
		return err
	}
	item, err := get(ctx, items, vault.ID, "new")
	if err != nil {
		return err
	}
	item.Fields[0].Value, item.Fields[0].SectionID = "updated", nil
	if _, err := items.Put(ctx, item); err != nil {
		return err
	}
	if err := read("new"); err != nil {
		return err
	}
	if item, err = get(ctx, items, vault.ID, "new"); err != nil {
		return err
	}
	return items.Delete(ctx, vault.ID, item.ID)
}

func main() {
	mock, err := url.Parse(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	var runs []*run
	for _, token := range os.Args[2:] {
		current := &run{Requests: []request{}, mock: mock}
		http.DefaultTransport = current
		if err := current.use(context.Background(), token); err != nil {
			current.Error = err.Error()
		}
		runs = append(runs, current)
	}
	if err := json.NewEncoder(os.Stdout).Encode(runs); err != nil {
		log.Fatal(err)
	}
}
