package main

import (
	"fmt"
	"log"
	"strings"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"
)

// A quorumQueue is a RabbitMQ queue with three replicas, led by node 1.
type quorumQueue struct {
	// node is where clients connect. The leader is RabbitMQ's best case.
	node      int
	publisher *amqp.Channel
	consumers sync.WaitGroup
	stopped   chan struct{}
}

func newQuorumQueue() *quorumQueue {
	q := &quorumQueue{node: 1, stopped: make(chan struct{})}
	q.connectPublisher()
	must(q.publisher.QueueDeclare(*topic, true, false, false, false, amqp.Table{
		"x-queue-type": "quorum", "x-quorum-initial-group-size": 3, "x-queue-leader-locator": "client-local",
	}))
	return q
}

// connect opens a connection with one channel, as a new cluster's default user.
func (q *quorumQueue) connect() *amqp.Channel {
	return must(must(amqp.Dial(fmt.Sprint("amqp://", strings.Split(*bootstrap, ",")[q.node-1]))).Channel())
}

func (q *quorumQueue) connectPublisher() {
	q.publisher = q.connect()
	check(q.publisher.Confirm(false))
	confirmations := q.publisher.NotifyPublish(make(chan amqp.Confirmation, backlog))
	go func() {
		for confirmation := range confirmations {
			if !confirmation.Ack {
				log.Fatalf("message %d was refused", confirmation.DeliveryTag)
			}
		}
	}()
}

func (q *quorumQueue) send(number int) {
	message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: numbered(number)}
	check(q.publisher.PublishWithContext(ctx, "", *topic, false, false, message))
}

// consume acknowledges in batches, as a share consumer does. It keeps half of its credit, so
// that deliveries continue while an acknowledgement commits.
func (q *quorumQueue) consume(received func(number int)) {
	channel := q.connect()
	check(channel.Qos(prefetch, 0, false))
	deliveries := must(channel.Consume(*topic, "consumer", false, false, false, false, nil))
	go func() {
		<-q.stopped
		check(channel.Cancel("consumer", false))
	}()
	q.consumers.Go(func() {
		for delivery := range deliveries {
			received(numberOf(delivery.Body))
			if delivery.DeliveryTag%(prefetch/2) == 0 {
				check(delivery.Ack(true))
			}
		}
		check(channel.Ack(0, true)) // all that are outstanding
		check(channel.Close())
	})
}

// prepareFailover moves the clients to a node that survives, so they need not reconnect.
func (q *quorumQueue) prepareFailover() int32 {
	q.node = 2
	q.connectPublisher()
	return 1
}

func (q *quorumQueue) close() {
	close(q.stopped)
	q.consumers.Wait()
}
