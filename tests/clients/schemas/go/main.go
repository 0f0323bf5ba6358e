// The Go serializers, as programs of ../__main__.py. The first argument selects the library.
package main

import (
	"encoding/json"
	"os"
)

type record struct {
	Data   []byte `json:"data"`
	Header []byte `json:"header"`
}

type job struct {
	record
	Topic, Format string
	Schema, Value json.RawMessage
	InHeader      bool
}

type order struct {
	ID       int `json:"id" avro:"id"`
	Customer struct {
		Name string `json:"name" avro:"name"`
	} `json:"customer" avro:"customer"`
	Items  []string       `json:"items" avro:"items"`
	Counts map[string]int `json:"counts" avro:"counts"`
	Placed string         `json:"placed" avro:"placed"`
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func parse[T any](text []byte) *T {
	value := new(T)
	check(json.Unmarshal(text, value))
	return value
}

func main() {
	write, read, url := confluentWrite, confluentRead, os.Args[2]
	switch os.Args[1] {
	case "administration":
		administration(url)
		return
	case "franz":
		write, read = franzWrite, franzRead
	}
	var jobs []job
	check(json.NewDecoder(os.Stdin).Decode(&jobs))
	var results []any
	for _, j := range jobs {
		if j.Data == nil {
			results = append(results, write(url, j))
		} else {
			results = append(results, read(url, j))
		}
	}
	check(json.NewEncoder(os.Stdout).Encode(results))
}
