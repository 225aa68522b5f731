// rueidis with its defaults: `caching_client HOST:PORT`. Reads keys from standard input, and prints their values.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/rueidis"
)

func main() {
	client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: os.Args[1:]})
	if err != nil {
		panic(err)
	}
	// A cluster client would panic here, because the keys have different slots.
	if err := client.Do(context.Background(), client.B().Del().Key("a", "b").Build()).Error(); err != nil {
		panic(err)
	}
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		value, err := client.DoCache(ctx, client.B().Get().Key(keys.Text()).Cache(), time.Hour).ToString()
		cancel()
		if err != nil {
			value = "error"
		}
		fmt.Println(value)
	}
}
