module coffer.dev/peers/secretserver-sdk

go 1.27.0

require github.com/DelineaXPM/tss-sdk-go/v3 v3.0.2
