// Measures ten times a second, and keeps the readings in memory until the cluster has them.
//
//	RAFTBERRY_TOKEN=rbt1_… ./sensor [HOST:PORT]
package main

import (
	"context"
	"fmt"
	"log"
	"math/rand"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	_ "google.golang.org/grpc/health" // enables healthCheckConfig
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "sensor/raftberry/v1"
)

const queueMax, batchMax = 1_000_000, 10_000

const serviceConfig = `{
  "loadBalancingConfig": [{"round_robin": {}}],
  "healthCheckConfig": {"serviceName": "raftberry.v1.ReadingService"},
  "methodConfig": [{
    "name": [{"service": "raftberry.v1.ReadingService", "method": "Write"}],
    "waitForReady": true,
    "timeout": "5s",
    "retryPolicy": {
      "maxAttempts": 3, "initialBackoff": "0.2s", "maxBackoff": "1s", "backoffMultiplier": 2,
      "retryableStatusCodes": ["UNAVAILABLE", "CANCELLED"]
    }
  }]
}`

type reading struct {
	timeNs int64
	value  float64
}

func measure(queue chan<- reading) {
	for now := range time.Tick(100 * time.Millisecond) {
		one := reading{now.UnixNano(), 800 + rand.Float64()} // read your sensor here
		fmt.Println(one.timeNs, one.value)
		select {
		case queue <- one:
		default:
			log.Print("the queue is full: a reading is lost")
		}
	}
}

func connect(target, token string) pb.ReadingServiceClient {
	security := grpc.WithInsecure()
	if token != "" {
		tls, err := credentials.NewClientTLSFromFile("raftberry-ca.pem", "")
		if err != nil {
			log.Fatal(err)
		}
		security = grpc.WithTransportCredentials(tls)
	}
	connection, err := grpc.Dial("dns:///"+target, security, grpc.WithNoProxy(),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithDisableServiceConfig(), // do not ask DNS for another
		// Notices a node that has lost its power.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithBackoffMaxDelay(5*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	return pb.NewReadingServiceClient(connection)
}

func main() {
	target, token := "raftberry-cluster.local:7440", os.Getenv("RAFTBERRY_TOKEN")
	if len(os.Args) > 1 {
		target = os.Args[1]
	}
	client := connect(target, token)
	ctx := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+token)
	queue := make(chan reading, queueMax)
	go measure(queue)

	batch := &pb.Readings{Sensor: "greenhouse", Metric: "light"}
	for range time.Tick(500 * time.Millisecond) {
		for len(queue) > 0 && len(batch.Value) < batchMax {
			one := <-queue
			batch.TimeUnixNano = append(batch.TimeUnixNano, one.timeNs)
			batch.Value = append(batch.Value, one.value)
		}
		if len(batch.Value) == 0 {
			continue
		}
		// A reading with its own time counts once, however often it is sent.
		call, cancel := context.WithTimeout(ctx, 5*time.Second) // also while the name is not found
		_, err := client.Write(call, &pb.WriteRequest{Readings: []*pb.Readings{batch}})
		cancel()
		switch status.Code(err) {
		case codes.OK:
			batch.TimeUnixNano, batch.Value = nil, nil
		case codes.InvalidArgument, codes.FailedPrecondition, codes.PermissionDenied:
			log.Fatal(err)
		default:
			log.Print("will retry: ", err)
		}
	}
}
