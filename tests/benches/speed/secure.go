package main

// This file measures requests over TLS, and those of users.

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
)

// identity writes a private key, and a self-signed certificate that serves every role.
func (t trial) identity() (certificate, private string) {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		DNSNames: []string{"localhost"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotAfter: time.Now().Add(24 * time.Hour), IsCA: true, BasicConstraintsValid: true,
	}
	write := func(kind string, content []byte) string {
		return t.write(kind, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content})))
	}
	signed := must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))
	return write("CERTIFICATE", signed), write("EC PRIVATE KEY", must(x509.MarshalECPrivateKey(key)))
}

func overTLS(t trial) {
	certificate, private := t.identity()
	own := must(tls.LoadX509KeyPair(certificate, private))
	config := &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(own.Leaf)
	c := t.cluster(1, credentials.NewTLS(config), "--client-cert-auth", "--cert-file="+certificate,
		"--key-file="+private, "--trusted-ca-file="+certificate)
	defer c.stop()
	c.connections()
	c.keyValues(always)
}

func withUsers(t trial) {
	_, private := t.identity()
	for kind, token := range map[string]string{"simple tokens": "simple", "JWT": "jwt,sign-method=ES256,ttl=1h,priv-key=" + private} {
		own := t
		own.suite, own.work = t.suite+", "+kind, must(os.MkdirTemp(t.work, ""))
		// Logins are not measured, because bcrypt sets their cost.
		c := own.plainCluster(1, "--auth-token="+token, "--bcrypt-cost=4")
		user := c.enableUsers()
		c.keyValues(user)
		c.watchers(user)
		c.stop()
	}
}

// enableUsers returns the login of a user with many permissions.
func (c *cluster) enableUsers() context.Context {
	for _, name := range []string{"root", "user"} {
		must(c.UserAdd(always, &pb.AuthUserAddRequest{Name: name, Password: "password"}))
		must(c.RoleAdd(always, &pb.AuthRoleAddRequest{Name: name}))
		must(c.UserGrantRole(always, &pb.AuthUserGrantRoleRequest{User: name, Role: name}))
	}
	c.calls("grant of a permission", 60*c.scale, 1, func(n int) {
		prefix := []byte("/")
		if n > 0 {
			prefix = fmt.Appendf(nil, "team-%d/", n)
		}
		permission := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: prefix, RangeEnd: after(prefix)}
		must(c.RoleGrantPermission(always, &pb.AuthRoleGrantPermissionRequest{Name: "user", Perm: permission}))
	})
	must(c.AuthEnable(always, &pb.AuthEnableRequest{}))
	login := must(c.Authenticate(always, &pb.AuthenticateRequest{Name: "user", Password: "password"}))
	return metadata.AppendToOutgoingContext(always, "token", login.Token)
}
