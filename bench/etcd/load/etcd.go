package main

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// etcdStore uses the generated gRPC stubs, without the overhead of etcd's client library.
type etcdStore struct {
	kv          pb.KVClient
	maintenance pb.MaintenanceClient
}

func dialEtcd(endpoint string) (store, error) {
	conn, err := grpc.NewClient(endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(), grpc.WithDefaultCallOptions(grpc.WaitForReady(true)))
	if err != nil {
		return nil, err
	}
	return etcdStore{pb.NewKVClient(conn), pb.NewMaintenanceClient(conn)}, nil
}

func (s etcdStore) put(key, value []byte) error {
	_, err := s.kv.Put(context.Background(), &pb.PutRequest{Key: key, Value: value})
	return err
}

// A range request is linearizable unless it is marked as serializable.
func (s etcdStore) get(key []byte) ([]byte, error) {
	response, err := s.kv.Range(context.Background(), &pb.RangeRequest{Key: key})
	if err != nil || len(response.Kvs) == 0 {
		return nil, err
	}
	return response.Kvs[0].Value, nil
}

func (s etcdStore) isLeader() (bool, error) {
	status, err := s.maintenance.Status(context.Background(), &pb.StatusRequest{})
	return err == nil && status.Leader == status.Header.MemberId, err
}
