// Command beyondtrust-sdk creates and reads one secret of each type in the folder apps with BeyondTrust's SDK.
//
//	beyondtrust-sdk URL API_KEY API_VERSION METADATA
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"

	"github.com/BeyondTrust/go-client-library-passwordsafe/api/authentication"
	"github.com/BeyondTrust/go-client-library-passwordsafe/api/entities"
	"github.com/BeyondTrust/go-client-library-passwordsafe/api/logging"
	"github.com/BeyondTrust/go-client-library-passwordsafe/api/secrets"
	"github.com/BeyondTrust/go-client-library-passwordsafe/api/utils"
	"github.com/cenkalti/backoff/v4"
	"go.uber.org/zap"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	logger := logging.NewZapLogger(zap.NewNop())
	session := must(authentication.AuthenticateUsingApiKey(authentication.AuthenticationParametersObj{
		HTTPClient:        *must(utils.GetHttpClient(30, true, "", "", logger)),
		BackoffDefinition: backoff.NewExponentialBackOff(backoff.WithMaxElapsedTime(1)),
		EndpointURL:       os.Args[1],
		ApiKey:            os.Args[2],
		APIVersion:        os.Args[3],
		Logger:            logger,
	}))
	user := must(session.GetPasswordSafeAuthentication())
	safe := must(secrets.NewSecretObj(*session, logger, 1000, true))
	search := must(secrets.NewSecretObj(*session, logger, 1000, false))

	var metadata map[string]any
	must(0, json.Unmarshal([]byte(os.Args[4]), &metadata))
	owners := utils.GetOwnerDetailsOwnerIdList(metadata, user)
	groups := utils.GetOwnerDetailsGroupIdList(metadata, 1, user)
	details := func(title string) entities.SecretDetailsBaseConfig {
		return entities.SecretDetailsBaseConfig{Title: title, Notes: "n", Urls: utils.GetUrlsDetailsList(metadata)}
	}
	must(safe.CreateSecretFlow("apps", entities.SecretCredentialInput{
		SecretDetailsBaseConfig: details("credential"), Username: "u", Password: "pushed",
		OwnerType: "User", OwnersByOwnerId: owners, OwnersByGroupId: groups,
	}))
	must(safe.CreateSecretFlow("apps", entities.SecretTextInput{
		SecretDetailsBaseConfig: details("text"), Text: "pushed",
		OwnerType: "User", OwnersByOwnerId: owners, OwnersByGroupId: groups,
	}))
	must(safe.CreateSecretFlow("apps", entities.SecretFileInput{
		SecretDetailsBaseConfig: details("file"), FileName: "f", FileContent: "pushed",
		OwnerType: "User", OwnersByOwnerId: owners, OwnersByGroupId: groups,
	}))
	for _, title := range []string{"credential", "text", "file"} {
		fmt.Println(must(search.SearchSecretByTitleFlow(title)).Title, must(safe.GetSecret("apps/"+title, "/")))
	}
}
