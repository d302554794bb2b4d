// Command dvls-sdk finds, reads, updates and deletes the entry eu\db of the vault shop with Devolutions' SDK.
//
//	dvls-sdk URL KEY SECRET
package main

import (
	"fmt"
	"log"
	"os"

	"github.com/Devolutions/go-dvls"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	client := must(dvls.NewClient(os.Args[2], os.Args[3], os.Args[1]))
	vault, entries := must(client.Vaults.GetByName("shop")).Id, client.Entries.Credential
	id := must(entries.GetEntries(vault, dvls.GetEntriesOptions{Name: new("db"), Path: new("eu")}))[0].Id
	entry := must(entries.GetById(vault, id))
	must(id, entry.SetCredentialSecret("new"))
	entry = must(entries.Update(entry))
	values := must(entry.ToCredentialMap())
	fmt.Println(values["username"], values["password"])
	must(id, entries.DeleteById(vault, id))
	_, err := entries.GetById(vault, id)
	fmt.Println("missing", dvls.IsNotFound(err))
}
