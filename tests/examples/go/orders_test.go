package orders

import (
	"encoding/json"
	"os"
	"os/exec"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func startBroker(t *testing.T) string {
	broker := exec.Command("rookery", "server", "--ephemeral")
	broker.Stderr = os.Stderr
	stdout, _ := broker.StdoutPipe()
	if err := broker.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { broker.Process.Signal(os.Interrupt); broker.Wait() })
	var ready struct{ Bootstrap string }
	if err := json.NewDecoder(stdout).Decode(&ready); err != nil {
		t.Fatal("Rookery did not start: ", err)
	}
	return ready.Bootstrap
}

func TestAnOrderIsWritten(t *testing.T) {
	client, err := kgo.NewClient(kgo.SeedBrokers(startBroker(t)), kgo.AllowAutoTopicCreation())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	order := &kgo.Record{Topic: "orders", Value: []byte("book")}
	if err := client.ProduceSync(t.Context(), order).FirstErr(); err != nil {
		t.Fatal(err)
	}
}
