// Command secretserver-sdk creates, updates, reads and deletes the secret /4/db with Delinea's SDK.
//
//	secretserver-sdk URL TOKEN
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/DelineaXPM/tss-sdk-go/v3/server"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	credentials := server.UserCredential{Token: os.Args[2]}
	client := must(server.New(server.Configuration{ServerURL: os.Args[1], Credentials: credentials}))
	must(client.Secrets("external-secrets-validation-check", "Name"))
	fmt.Println("found", len(must(client.Secrets("db", "Name"))))
	fields := []server.SecretField{{FieldID: 2, ItemValue: "old"}}
	must(client.CreateSecret(server.Secret{Name: "db", FolderID: 4, SecretTemplateID: 6, Fields: fields}))
	secret := must(client.SecretByPath("/4/db"))
	for _, file := range []string{"pem", ""} {
		secret.Fields[1].ItemValue, secret.Fields[2].ItemValue = "new", file
		written := must(client.UpdateSecret(*secret))
		fmt.Println(written.Fields[1].ItemValue, written.Fields[2].ItemValue == "pem")
	}
	must(secret, client.DeleteSecret(secret.ID))
}
