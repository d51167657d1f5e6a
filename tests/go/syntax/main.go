// Parses texts as Go's etcd does, for tests/compat/test_value_syntaxes.py.
//
// Each line of the input is a JSON array: the name of a syntax and a text. Each answer is a JSON
// array of the value and the error's message, one of which is null.
package main

import (
	"encoding/hex"
	"encoding/json"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.etcd.io/etcd/client/pkg/v3/types"
)

var syntaxes = map[string]func(string) (any, error){
	"bool":   func(text string) (any, error) { return strconv.ParseBool(text) },
	"int0":   func(text string) (any, error) { return strconv.ParseInt(text, 0, 64) },
	"int10":  func(text string) (any, error) { return strconv.ParseInt(text, 10, 64) },
	"int16":  func(text string) (any, error) { return strconv.ParseInt(text, 16, 64) },
	"uint0":  func(text string) (any, error) { return strconv.ParseUint(text, 0, 64) },
	"uint16": func(text string) (any, error) { return strconv.ParseUint(text, 16, 64) },
	"duration": func(text string) (any, error) {
		found, err := time.ParseDuration(text)
		return []any{found, found.String()}, err
	},
	"quoted": func(text string) (any, error) {
		found, err := strconv.Unquote(text)
		return []any{hex.EncodeToString([]byte(found)), strconv.Quote(found)}, err
	},
	"host and port": func(text string) (any, error) {
		host, port, err := net.SplitHostPort(text)
		return []string{host, port}, err
	},
	"list": func(text string) (any, error) {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		found := flags.StringSlice("list", nil, "")
		return found, flags.Set("list", text)
	},
	"URLs": func(text string) (any, error) {
		found, err := types.NewURLs(strings.Split(text, ","))
		return found.StringSlice(), err
	},
}

func main() {
	in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for question := [2]string{}; in.Decode(&question) == nil; {
		answer := [2]any{}
		if value, err := syntaxes[question[0]](question[1]); err != nil {
			answer[1] = err.Error()
		} else {
			answer[0] = value
		}
		if out.Encode(answer) != nil {
			return
		}
	}
}
