// Stands in for a server or an application that fails while it stops. It serves nothing.
// With -DUNSUPPORTED it makes a system call that the sandbox lacks instead.
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/msg.h>
#include <unistd.h>

static void fail(int signal) { write(2, "panic: cannot save state\n", 25); _exit(2); }

int main(int argc, char **argv) {
    if (!strcmp(argv[argc - 1], "--version")) return puts("etcd Version: 3.7.5") < 0;
    signal(SIGTERM, fail);
    sleep(1);
#ifdef UNSUPPORTED
    msgget(1, 0);
#endif
    for (;;) sleep(1);
}
