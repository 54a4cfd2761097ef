// Sends one long pipeline with go-redis and its default settings. See redis_py.py.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strconv"

	"github.com/redis/go-redis/v9"
)

func main() {
	count, _ := strconv.Atoi(os.Args[2])
	size, _ := strconv.Atoi(os.Args[3])
	ctx, pipeline := context.Background(), redis.NewClient(&redis.Options{Addr: os.Args[1]}).Pipeline()
	for number := 0; number < count; number++ {
		pipeline.RPush(ctx, "l", fmt.Sprintf("%*d", size, number))
	}
	commands, _ := pipeline.Exec(ctx)
	output := bufio.NewWriter(os.Stdout)
	defer output.Flush()
	for _, command := range commands {
		if length, err := command.(*redis.IntCmd).Result(); err != nil {
			fmt.Fprintln(output, err)
		} else {
			fmt.Fprintln(output, length)
		}
	}
}
