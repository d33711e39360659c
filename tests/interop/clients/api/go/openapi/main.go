// Basic calls with the client that oapi-codegen has generated. Arguments: the API's URL.
package main

import (
	"context"
	"fmt"
	"os"

	"interop/rookeeper"
)

func check(ok bool, what any) {
	if !ok {
		fmt.Printf("unexpected: %+v\n", what)
		os.Exit(1)
	}
}

func main() {
	ctx := context.Background()
	client, err := rookeeper.NewClientWithResponses(os.Args[1])
	check(err == nil, err)
	text, newer := "one", "two"

	created, err := client.CreateNodeWithResponse(ctx, "go", nil, rookeeper.NewNode{Text: &text})
	check(err == nil && created.JSON201 != nil && created.JSON201.Path == "/go", created)
	node, err := client.GetNodeWithResponse(ctx, "go", nil)
	check(err == nil && node.JSON200 != nil && *node.JSON200.Text == "one", node)

	data := rookeeper.NewData{Text: &newer}
	etag := node.HTTPResponse.Header.Get("ETag")
	written, err := client.SetNodeWithResponse(ctx, "go", &rookeeper.SetNodeParams{IfMatch: &etag}, data)
	check(err == nil && written.JSON200 != nil && written.JSON200.Stat.Version == 1, written)
	refused, err := client.SetNodeWithResponse(ctx, "go", &rookeeper.SetNodeParams{IfMatch: &etag}, data)
	check(err == nil && refused.JSON412 != nil && refused.JSON412.Code == "BAD_VERSION", refused)

	page, err := client.ListChildrenWithResponse(ctx, "", nil)
	check(err == nil && page.JSON200 != nil && page.JSON200.Children[0] == "go", page)
	deleted, err := client.DeleteNodeWithResponse(ctx, "go", nil)
	check(err == nil && deleted.StatusCode() == 204, deleted)
	missing, err := client.GetNodeWithResponse(ctx, "go", nil)
	check(err == nil && missing.JSONDefault != nil && missing.JSONDefault.Code == "NO_NODE", missing)
	fmt.Println("ok")
}
