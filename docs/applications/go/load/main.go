// A hundred calls a second, puts and gets in turn: the load for measuring the simulation.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	etcd, err := clientv3.NewFromURLs(strings.Split(os.Args[1], ","))
	if err != nil {
		log.Fatal(err)
	}
	ticks := time.Tick(10 * time.Millisecond)
	for call := 0; ; call++ {
		<-ticks
		key := fmt.Sprint("key", call/2%16)
		request := clientv3.OpPut(key, fmt.Sprint(call))
		if call%2 == 1 {
			request = clientv3.OpGet(key)
		}
		soon, cancel := context.WithTimeout(context.Background(), time.Second)
		if _, err := etcd.Do(soon, request); err != nil {
			log.Print(err)
		}
		cancel()
	}
}
