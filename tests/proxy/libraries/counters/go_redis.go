// A counting client with go-redis and its default settings. redis_py.py describes what it does.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/redis/go-redis/v9"
)

func push(client *redis.Client, form string, key string, elements []string) (err error) {
	ctx := context.Background()
	pushAll := func(pipeline redis.Pipeliner) error {
		for _, element := range elements {
			pipeline.RPush(ctx, key, element)
		}
		return nil
	}
	switch form {
	case "command":
		err = client.RPush(ctx, key, elements).Err()
	case "pipeline":
		_, err = client.Pipelined(ctx, pushAll)
	case "transaction":
		_, err = client.TxPipelined(ctx, pushAll)
	}
	return err
}

func main() {
	client := redis.NewClient(&redis.Options{Addr: os.Args[1]})
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		if err := push(client, words[0], words[1], words[2:]); err != nil {
			fmt.Println(err)
		} else {
			fmt.Println("OK")
		}
	}
}
