// Writes at each server in the arguments. e2e/src/leader_changes/clients.rs describes the output.
package main

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/go-zookeeper/zk"
)

var reports = map[zk.State]string{
	zk.StateHasSession:   "connected",
	zk.StateDisconnected: "disconnected",
	zk.StateExpired:      "expired",
}

func write(index int, server string) {
	onEvent := func(event zk.Event) {
		if report, found := reports[event.State]; found {
			fmt.Println(index, report)
		}
	}
	conn, _, err := zk.Connect([]string{server}, 40*time.Second, zk.WithEventCallback(onEvent))
	if err != nil {
		panic(err)
	}
	for {
		if stat, err := conn.Set(fmt.Sprint("/go-", index), nil, -1); err == nil {
			fmt.Println(index, "version", stat.Version)
		} else {
			fmt.Println(index, "error", err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}

func main() {
	for index, server := range os.Args[1:] {
		go write(index, server)
	}
	io.Copy(io.Discard, os.Stdin)
}
