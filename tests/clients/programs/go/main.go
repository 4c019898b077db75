// The Go libraries. The name of a row says which one it uses.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

// push is one operation, whose effect is `RPUSH key number`.
type push func(ctx context.Context, key, number string) error

// closer ends a client.
type closer func()

var (
	nodes     = strings.Split(os.Getenv("NODES"), ",")
	sentinels = strings.Split(os.Getenv("SENTINELS"), ",")
	period    = milliseconds("PERIOD_MS")
	timeout   = milliseconds("TIMEOUT_MS")
	libraries = map[string]func(kind string, isMulti bool) (push, closer, error){"go-redis": withGoRedis, "rueidis": withRueidis}
)

func milliseconds(variable string) time.Duration {
	count, err := strconv.Atoi(os.Getenv(variable))
	if err != nil {
		log.Fatalf("%s: %v", variable, err)
	}
	return time.Duration(count) * time.Millisecond
}

func work(row string) {
	library, mode, _ := strings.Cut(row, "/")
	var operation push
	var end closer
	for number := 1; ; number++ {
		var err error
		if operation == nil {
			operation, end, err = libraries[library](strings.CutSuffix(mode, "-multi"))
		}
		if err == nil {
			err = operation(context.Background(), "{"+row+"}", strconv.Itoa(number))
			// A Sentinel client may go on asking a Sentinel whose host has vanished.
			var netError net.Error
			if strings.HasPrefix(mode, "sentinel") && errors.As(err, &netError) && netError.Timeout() {
				go end()
				operation = nil
			}
		}
		if err == nil {
			fmt.Println("ok", row, number)
		} else {
			fmt.Println("error", row, strings.ReplaceAll(err.Error(), "\n", " "))
			for os.Remove(os.Getenv("PERMITS")+"/"+row) != nil {
				time.Sleep(20 * time.Millisecond)
			}
		}
		time.Sleep(period)
	}
}

func main() {
	for _, row := range os.Args[1:] {
		go work(row)
	}
	select {}
}
