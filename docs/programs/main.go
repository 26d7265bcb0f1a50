package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "sensor/reading"
)

var nodes = []string{"pi-1.local:7440", "pi-2.local:7440", "pi-3.local:7440"}

func main() {
	tls, err := credentials.NewClientTLSFromFile("raftberry-ca.pem", "raftberry.internal")
	if err != nil {
		log.Fatal(err)
	}
	var clients []pb.ReadingServiceClient
	for _, node := range nodes {
		connection, err := grpc.Dial(node, grpc.WithTransportCredentials(tls), grpc.WithNoProxy())
		if err != nil {
			log.Fatal(err)
		}
		clients = append(clients, pb.NewReadingServiceClient(connection))
	}
	who := metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+os.Getenv("RAFTBERRY_TOKEN"))
	producer := fmt.Sprintf("greenhouse-%x", time.Now().UnixNano())
	for sequence := uint64(1); sequence <= 5; sequence++ {
		request := &pb.WriteRequest{
			ProducerId: producer,
			Sequence:   sequence,
			Readings: []*pb.Readings{{
				Sensor: "greenhouse", Metric: "light", TimeUnixNano: []int64{time.Now().UnixNano()}, Value: []float64{float64(sequence)},
			}},
		}
		for {
			ctx, cancel := context.WithTimeout(who, 5*time.Second)
			answer, err := clients[0].Write(ctx, request)
			cancel()
			if err == nil {
				fmt.Println(answer.Index)
				break
			}
			switch status.Code(err) {
			case codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted:
				fmt.Println(err)
				clients = append(clients[1:], clients[0]) // the next node; the same sequence counts once
				time.Sleep(200 * time.Millisecond)
			default:
				log.Fatal(err)
			}
		}
		time.Sleep(time.Second)
	}
}
