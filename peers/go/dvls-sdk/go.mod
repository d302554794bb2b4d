module coffer.dev/peers/dvls-sdk

go 1.26.0

require github.com/Devolutions/go-dvls v0.19.1
