// Command ovh-sdk creates, updates, lists and deletes one secret with OVHcloud's SDK.
//
//	ovh-sdk URL DOMAIN TOKEN
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/google/uuid"
	"github.com/ovh/okms-sdk-go"
	"github.com/ovh/okms-sdk-go/types"
)

const path = "app/d b"

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func version(value string) types.SecretV2VersionShort {
	return types.SecretV2VersionShort{Data: &map[string]any{"value": value}}
}

func main() {
	ctx, id, withData := context.Background(), uuid.MustParse(os.Args[2]), new(true)
	client := must(okms.NewRestAPIClientWithHttp(os.Args[1], &http.Client{}))
	client.WithCustomHeader("Authorization", "Bearer "+os.Args[3])
	must(client.ListSecretV2(ctx, id, nil, nil))

	_, err := client.GetSecretV2(ctx, id, path, nil, withData)
	fmt.Println("missing", uint32(okms.AsKmsError(err).ErrorCode))
	must(client.PostSecretV2(ctx, id, types.PostSecretV2Request{Path: path, Version: version("old")}))
	current := must(client.GetSecretV2(ctx, id, path, nil, withData)).Metadata.CurrentVersion
	must(client.PutSecretV2(ctx, id, path, current, types.PutSecretV2Request{Version: new(version("new"))}))
	fmt.Println(*must(client.GetSecretV2(ctx, id, path, current, withData)).Version.Data)

	for _, folder := range []string{"", "app"} {
		fmt.Println(*must(client.GetSecretsMetadata(ctx, id, folder, true)).Data.Keys)
	}
	fmt.Println(*must(client.GetSecretV2(ctx, id, path, nil, withData)).Version.Data)
	must(client.GetSecretV2(ctx, id, path, nil, nil))
	must(path, client.DeleteSecretV2(ctx, id, path))
}
