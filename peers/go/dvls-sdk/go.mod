module coffer.dev/peers/dvls-sdk

go 1.27.0

require github.com/Devolutions/go-dvls v0.19.1
