package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
)

// kvStore speaks the part of the Redis protocol that the load needs, without pipelining.
type kvStore struct {
	conn   net.Conn
	reader *bufio.Reader
	buffer []byte
}

func dialKv(endpoint string) (store, error) {
	conn, err := net.Dial("tcp", endpoint)
	if err != nil {
		return nil, err
	}
	return &kvStore{conn: conn, reader: bufio.NewReader(conn)}, nil
}

func (s *kvStore) put(key, value []byte) error {
	_, err := s.call([]byte("SET"), key, value)
	return err
}

func (s *kvStore) get(key []byte) ([]byte, error) {
	return s.call([]byte("GET"), key)
}

func (s *kvStore) ping() error {
	_, err := s.call([]byte("PING"))
	return err
}

func (s *kvStore) isLeader() (bool, error) {
	fields, err := s.info()
	return err == nil && fields["leader"] == fields["id"], err
}

// countSyncs returns the total number of syncs of the nodes' logs, or nil if they do not report it.
func countSyncs(nodes []store) (*int64, error) {
	var total int64
	for _, node := range nodes {
		kv, isKv := node.(*kvStore)
		if !isKv {
			return nil, nil
		}
		fields, err := kv.info()
		if err != nil || fields["syncs"] == "" {
			return nil, err
		}
		syncs, err := strconv.ParseInt(fields["syncs"], 10, 64)
		if err != nil {
			return nil, err
		}
		total += syncs
	}
	return &total, nil
}

func (s *kvStore) info() (map[string]string, error) {
	info, err := s.call([]byte("INFO"))
	fields := map[string]string{}
	for _, line := range strings.Fields(string(info)) {
		name, value, _ := strings.Cut(line, ":")
		fields[name] = value
	}
	return fields, err
}

// call returns a bulk string's content, or nil for OK and PONG. Any other response is an error.
func (s *kvStore) call(words ...[]byte) ([]byte, error) {
	header := func(out []byte, kind byte, length int) []byte {
		return append(strconv.AppendInt(append(out, kind), int64(length), 10), "\r\n"...)
	}
	s.buffer = header(s.buffer[:0], '*', len(words))
	for _, word := range words {
		s.buffer = append(append(header(s.buffer, '$', len(word)), word...), "\r\n"...)
	}
	if _, err := s.conn.Write(s.buffer); err != nil {
		return nil, err
	}
	line, err := s.reader.ReadSlice('\n')
	if err != nil || string(line) == "+OK\r\n" || string(line) == "+PONG\r\n" {
		return nil, err
	}
	length, err := strconv.Atoi(string(bytes.TrimSpace(line[1:])))
	if line[0] != '$' || err != nil || length < 0 {
		return nil, fmt.Errorf("%s returned %q", string(words[0]), line)
	}
	s.buffer = slices.Grow(s.buffer[:0], length+2)[:length+2]
	_, err = io.ReadFull(s.reader, s.buffer)
	return s.buffer[:length], err
}
