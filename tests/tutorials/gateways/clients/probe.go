// Prints one line for each response. Arguments: CA-FILE ORIGIN REQUEST...
package main

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	must(0, os.Setenv("SSL_CERT_FILE", os.Args[1]))
	client := http.Client{Timeout: 20 * time.Second}
	for _, line := range os.Args[3:] {
		fields := strings.Fields(line)
		upload := make([]byte, must(strconv.Atoi(fields[2])))
		for at := range upload {
			upload[at] = byte(at % 251)
		}
		request := must(http.NewRequest(fields[0], os.Args[2]+fields[1], bytes.NewReader(upload)))
		if len(fields) > 3 {
			request.Header.Set(fields[3], fields[4])
		}
		response := must(client.Do(request))
		body := must(io.ReadAll(response.Body))
		must(0, response.Body.Close())
		for _, timed := range []string{"date", "etag", "last-modified"} {
			response.Header.Del(timed)
		}
		fmt.Println(response.Proto, response.StatusCode, response.Header, crc32.ChecksumIEEE(body))
	}
}
