// Each case runs natively and on the guest kernel, in an empty directory, and must print the same.
// The first argument selects a case. Without one, the program lists them.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <fenv.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <spawn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/file.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/sendfile.h>
#include <sys/shm.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/uio.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

static void show(const char *text, long result) { printf("%s = %ld %s\n", text, result, result == -1 ? strerror(errno) : ""); }
#define SHOW(...) show(#__VA_ARGS__, (long)(__VA_ARGS__))
#define CHILD(...) ({ int id = fork(); if (!id) { __VA_ARGS__; _exit(0); } id; })

static int file, ends[2];
static char buffer[1 << 20];
static struct stat status;
static pthread_t first, other;
static volatile int handled, is_done;

static void spawn(void *(*run)(void *)) { pthread_create(&other, 0, run, 0); }
static void join(void) { pthread_join(other, 0); }
static void pair(int kind) { socketpair(AF_UNIX, kind, 0, ends); }
static void count(int signal) { handled++; }
static void handle(int signal, int flags) { sigaction(signal, &(struct sigaction){.sa_handler = count, .sa_flags = flags}, 0); }
static int reap(int id, int options) { int how; return waitpid(id, &how, options) < 0 ? -1 : how; }
static int events(int descriptor) { struct pollfd it = {descriptor, POLLIN | POLLOUT}; return poll(&it, 1, 0), it.revents; }
static int create(const char *name, const char *text, int mode) {
    int made = open(name, O_RDWR | O_CREAT | O_TRUNC, mode);
    return write(made, text, strlen(text)), made;
}
static sigset_t block(int signal) {
    sigset_t set;
    return sigemptyset(&set), sigaddset(&set, signal), sigprocmask(SIG_BLOCK, &set, 0), set;
}

static void *write_bytes(void *_) { for (int i = 0; i < 100; i++) write(file, "x", 1); return 0; }
static void shared_offset(void) {
    file = create("a", "", 0600);
    int child = CHILD(write_bytes(0));
    spawn(write_bytes), write_bytes(0), join(), reap(child, 0);
    struct iovec byte = {buffer, 1};
    SHOW(preadv(file, &byte, 1, -1)), SHOW(pwritev(file, &byte, 1, -1));
    SHOW(lseek(file, 0, SEEK_CUR)), SHOW(lseek(file, 0, SEEK_END));
}

static void socket_timeouts(void) {
    struct timeval limit = {0, 20000};
    pair(SOCK_STREAM);
    setsockopt(ends[0], SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit);
    setsockopt(ends[0], SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
    SHOW(read(ends[0], buffer, 1));
    while (write(ends[0], buffer, sizeof buffer) > 0) {}
    SHOW(errno);
}

static void *pester(void *_) { while (!is_done) usleep(5000), pthread_kill(first, SIGUSR1); return 0; }
static void interrupted_read(void) {
    pair(SOCK_STREAM), handle(SIGUSR1, 0), spawn(pester);
    SHOW(read(ends[0], buffer, 1));
    is_done = 1, join();
}

static void *write_once_handled(void *_) {
    while (handled < 3) usleep(5000), pthread_kill(first, SIGUSR1);
    return write(ends[1], "x", 1), NULL;
}
static void restarted_read(void) {
    pair(SOCK_STREAM), handle(SIGUSR1, SA_RESTART), spawn(write_once_handled);
    SHOW(read(ends[0], buffer, 9));
}

static void *round_up(void *_) { SHOW(fegetround()); return fesetround(FE_UPWARD), NULL; }
static void round_in_handler(int signal) { round_up(0); }
static void rounding(void) {
    volatile double one = 1, three = 3;
    fesetround(FE_DOWNWARD), spawn(round_up), join();
    signal(SIGUSR1, round_in_handler), raise(SIGUSR1);
    printf("%a %d\n", one / three, fegetround());
}

static void *write_much(void *_) { static char all[sizeof buffer]; handled = write(ends[1], all, sizeof all); return 0; }
static void whole_transfers(void) {
    pair(SOCK_STREAM), spawn(write_much);
    SHOW(recv(ends[0], buffer, sizeof buffer, MSG_WAITALL)), join(), SHOW(handled);
    SHOW(sendfile(ends[1], create("a", "abcd", 0600), &(off_t){1}, 9)), close(ends[1]);
    SHOW(recv(ends[0], buffer, 2, MSG_PEEK)), SHOW(recv(ends[0], buffer, 9, MSG_WAITALL));
    SHOW(send(ends[0], "x", 1, MSG_NOSIGNAL)), SHOW(reap(CHILD(write(ends[0], "x", 1)), 0));
}

static void pipes(void) {
    pipe2(ends, O_NONBLOCK);
    SHOW(read(ends[0], buffer, 1)), SHOW(read(ends[1], buffer, 1)), SHOW(fcntl(ends[0], F_SETPIPE_SZ, 8000));
    SHOW(write(ends[1], buffer, sizeof buffer)), SHOW(events(ends[1])), SHOW(write(ends[1], "x", 1));
    SHOW(ioctl(ends[0], FIONREAD, &file), file), SHOW(lseek(ends[0], 0, SEEK_SET)), SHOW(isatty(ends[0]));
    close(ends[1]), SHOW(events(ends[0])), SHOW(read(ends[0], buffer, 9000)), SHOW(read(ends[0], buffer, 1));
    pipe(ends);
    int child = CHILD(close(ends[0]); for (;;) write(ends[1], buffer, sizeof buffer));
    read(ends[0], buffer, 1), close(ends[0]), SHOW(reap(child, 0));
    mkfifo("fifo", 0600), SHOW(open("fifo", O_WRONLY | O_NONBLOCK));
    CHILD(write(open("fifo", O_WRONLY), "abc", 3));
    SHOW(read(open("fifo", O_RDONLY), buffer, 9));
}

static void *idle(void *_) { for (;;) usleep(1000); }
static void children(void) {
    spawn(idle), SHOW(wait(0));
    SHOW(reap(CHILD(handled = 1; _exit(7)), 0)), SHOW(handled);
    int child = vfork();
    if (!child) handled = 2, _exit(3);
    SHOW(handled), SHOW(reap(child, 0));
    child = CHILD(spawn(idle); idle(0));
    SHOW(waitpid(child, 0, WNOHANG));
    kill(child, SIGSTOP), SHOW(reap(child, WUNTRACED)), kill(child, SIGCONT), SHOW(reap(child, WCONTINUED));
    siginfo_t info;
    kill(child, SIGKILL), waitid(P_PID, child, &info, WEXITED | WNOWAIT);
    SHOW(info.si_code), SHOW(info.si_status), SHOW(kill(child, 0)), SHOW(reap(child, 0)), SHOW(kill(child, 0));
    signal(SIGCHLD, SIG_IGN), SHOW(reap(CHILD(), 0));
}

static void groups(void) {
    int leader = CHILD(pause()), member = CHILD(pause());
    SHOW(setpgid(leader, 0)), SHOW(setpgid(member, leader)), SHOW(getpgid(member) == leader);
    SHOW(kill(-leader, SIGTERM)), SHOW(reap(-leader, 0)), SHOW(reap(-leader, 0)), SHOW(reap(-leader, 0));
    reap(CHILD(SHOW(setsid() == getpid()); SHOW(setsid())), 0);
    // The grandchild holds the pipe until its parent's death kills it.
    pipe(ends);
    reap(CHILD(CHILD(prctl(PR_SET_PDEATHSIG, SIGKILL); write(ends[1], "x", 1); pause()); read(ends[0], buffer, 1)), 0);
    close(ends[1]), SHOW(read(ends[0], buffer, 1));
}

static void executed(void) {
    SHOW(fcntl(20, F_GETFD)), SHOW(fcntl(21, F_GETFD)), SHOW(signal(SIGUSR1, SIG_DFL)), SHOW(signal(SIGUSR2, SIG_DFL));
    puts(getenv("WORD") ?: "none");
}
static void execution(void) {
    char *arguments[] = {"again", "executed", 0}, *variables[] = {"WORD=given", 0};
    int child;
    dup2(1, 20), dup3(1, 21, O_CLOEXEC), handle(SIGUSR1, 0), signal(SIGUSR2, SIG_IGN), spawn(idle);
    SHOW(posix_spawn(&child, "missing", 0, 0, arguments, variables));
    close(create("script", "#!/bin/sh -e\necho $0 $1 $WORD | cat; exit 4\n", 0600));
    SHOW(execv("script", arguments)), chmod("script", 0700);
    posix_spawn(&child, "./script", 0, 0, arguments, variables), SHOW(reap(child, 0));
    close(create("text", "words", 0700)), SHOW(execv("text", arguments));
    SHOW(system("cp /bin/sh sh && ./sh -c 'echo from the disk'"));
    execve("/proc/self/exe", arguments, variables);
}

static void waiting_for_signals(void) {
    sigset_t set = block(SIGCHLD), none;
    siginfo_t info;
    SHOW(sigtimedwait(&set, 0, &(struct timespec){0, 1000}));
    CHILD(_exit(5)), SHOW(sigwaitinfo(&set, &info)), SHOW(info.si_status);
    set = block(SIGRTMIN), file = signalfd(-1, &set, 0);
    sigqueue(getpid(), SIGRTMIN, (union sigval){8}), sigqueue(getpid(), SIGRTMIN, (union sigval){9});
    struct signalfd_siginfo read_info;
    while (events(file)) SHOW(read(file, &read_info, sizeof read_info), read_info.ssi_int);
    block(SIGALRM), handle(SIGALRM, SA_RESTART), sigemptyset(&none);
    setitimer(ITIMER_REAL, &(struct itimerval){{0}, {0, 1000}}, 0);
    SHOW(sigsuspend(&none)), SHOW(handled), raise(SIGALRM), SHOW(handled);
    SHOW(pselect(0, 0, 0, 0, 0, &none)), SHOW(handled), SHOW(signal(SIGKILL, count));
}

static void readiness(void) {
    int timer = timerfd_create(CLOCK_MONOTONIC, 0), epoll = epoll_create1(0), counter = eventfd(2, EFD_SEMAPHORE | EFD_NONBLOCK);
    long value;
    epoll_ctl(epoll, EPOLL_CTL_ADD, timer, &(struct epoll_event){EPOLLIN});
    timerfd_settime(timer, 0, &(struct itimerspec){{0}, {0, 1000000}}, 0);
    SHOW(epoll_wait(epoll, (void *)buffer, 4, -1)), SHOW(read(timer, &value, 8), value), SHOW(events(epoll));
    fd_set set;
    FD_ZERO(&set);
    FD_SET(timer, &set), FD_SET(counter, &set);
    SHOW(select(counter + 1, &set, 0, 0, 0)), SHOW(FD_ISSET(timer, &set));
    for (int i = 0; i < 3; i++) SHOW(read(counter, &value, 8));
}

static void links_and_modes(void) {
    umask(027), mkdir("a", 0777), mkdir("a/b", 0777), file = create("a/file", "text", 0666);
    symlink("a/b", "deep"), symlink("loop", "loop"), symlink("/dev/null", "null"), link("a/file", "second");
    SHOW(stat("deep/../file", &status)), SHOW(status.st_mode), SHOW(status.st_nlink);
    SHOW(lstat("deep", &status), status.st_size), SHOW(open("loop", O_RDONLY)), SHOW(open("deep", O_NOFOLLOW));
    SHOW(write(open("null", O_WRONLY), "x", 1)), SHOW(stat("second/", &status)), SHOW(rmdir("deep")), SHOW(unlink("a"));
    fchmod(file, 0751), futimens(file, (struct timespec[]){{1}, {2}}), unlink("second");
    SHOW(fstat(file, &status), status.st_mode), SHOW(status.st_mtime), SHOW(status.st_nlink);
    truncate("a/file", 1), SHOW(lseek(file, 0, SEEK_END)), SHOW(rename("a", "a/b/c"));
    int directory = open("a", O_DIRECTORY);
    chdir("deep"), rename("../../a", "../../moved"), SHOW(faccessat(directory, "file", X_OK, 0));
    chdir(".."), puts(basename(getcwd(0, 0)));
    struct dirent **entries;
    for (int left = scandir(".", &entries, 0, alphasort); left--;) puts(entries[left]->d_name);
}

static int lock(int command, short kind, long start, long length) {
    struct flock range = {kind, SEEK_SET, start, length};
    return fcntl(file, command, &range) ?: range.l_start;
}
static void record_locks(void) {
    file = create("a", "", 0600), lock(F_SETLK, F_WRLCK, 0, 30), lock(F_SETLK, F_UNLCK, 10, 10), flock(file, LOCK_EX);
    reap(CHILD(SHOW(lock(F_SETLK, F_RDLCK, 9, 2)); SHOW(lock(F_SETLK, F_WRLCK, 10, 10)); SHOW(lock(F_GETLK, F_RDLCK, 15, 0));
               SHOW(flock(file, LOCK_EX | LOCK_NB)); SHOW(flock(open("a", O_RDONLY), LOCK_SH | LOCK_NB))), 0);
    int child = CHILD(SHOW(lock(F_SETLKW, F_WRLCK, 0, 0)));
    usleep(5000), close(dup(file)), reap(child, 0);
}

// Both processes hold a shared lock when they ask for an exclusive one.
static void convert(int end) {
    int own = open("a", O_RDWR);
    flock(own, LOCK_SH), write(end, "x", 1), read(end, buffer, 1);
    SHOW(flock(own, LOCK_EX)), close(own);
}
static void lock_conversion(void) {
    create("a", "", 0600), pair(SOCK_STREAM);
    int child = CHILD(convert(ends[0]));
    convert(ends[1]), reap(child, 0);
}

// Each process holds one byte, and waits for the other's. The later one is refused, and gives up.
static int cross(int end, int own) {
    lock(F_SETLK, F_WRLCK, own, 1), write(end, "x", 1), read(end, buffer, 1);
    int error = lock(F_SETLKW, F_WRLCK, !own, 1) < 0 ? errno : 0;
    return lock(F_SETLK, F_UNLCK, 0, 0), error;
}
static void deadlock(void) {
    file = create("a", "", 0600), pair(SOCK_STREAM);
    int child = CHILD(_exit(cross(ends[0], 0))), error = cross(ends[1], 1);
    puts(strerror(error + WEXITSTATUS(reap(child, 0))));
}

static void not_regular_files(void) {
    pipe(ends), file = open("/dev/null", O_WRONLY);
    SHOW(fallocate(ends[1], 0, 0, 1)), SHOW(fallocate(ends[0], 0, 0, 1)), SHOW(fallocate(file, 0, 0, 1));
    SHOW(fsync(ends[1])), SHOW(fsync(file)), SHOW(ftruncate(ends[1], 0)), SHOW(syncfs(-1)), SHOW(fcntl(file, F_DUPFD, -1));
    file = memfd_create("a", 0), write(file, "abcdef", 6);
    SHOW(fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, 2, 99)), SHOW(fallocate(file, 0, 0, 8));
    SHOW(pread(file, buffer, 99, 0)), puts(buffer);
}

static void removed_directory(void) {
    mkdir("d", 0700), file = open(".", O_PATH), chdir("d");
    unlinkat(file, "d", AT_REMOVEDIR), mkdirat(file, "d", 0700);
    SHOW(mkdir("e", 0700)), SHOW(getcwd(buffer, 999) ? 0 : -1);
    readlink("/proc/self/cwd", buffer, 999), puts(strrchr(buffer, '/'));
}

static void shared_mappings(void) {
    char *mapped = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, file = create("a", "abcdef", 0600), 0);
    sem_t *ready = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    sem_init(ready, 1, 0), mapped[0] = 'A', pwrite(file, "B", 1, 1);
    int child = CHILD(usleep(5000); mapped[2] = 'C'; sem_post(ready));
    sem_wait(ready), pread(file, buffer, 9, 0), printf("%s %s\n", buffer, mapped);
    close(file), SHOW(msync(mapped, 6, MS_SYNC)), mapped[3] = 'D', munmap(mapped, 4096), reap(child, 0);
    read(file = open("a", O_RDONLY), buffer, 9), puts(buffer);
    SHOW(mmap(0, 4096, PROT_WRITE, MAP_SHARED, file, 0));
    puts(realloc(strcpy(malloc(1 << 20), "moved"), 64 << 20));
}

static void unix_sockets(void) {
    struct sockaddr_un name = {AF_UNIX, "socket"};
    int listener = socket(AF_UNIX, SOCK_STREAM, 0), client = socket(AF_UNIX, SOCK_STREAM, 0);
    SHOW(connect(client, (void *)&name, sizeof name)), bind(listener, (void *)&name, sizeof name);
    SHOW(connect(client, (void *)&name, sizeof name)), SHOW(bind(client, (void *)&name, sizeof name));
    listen(listener, 1), SHOW(connect(client, (void *)&name, sizeof name));
    long control[] = {CMSG_LEN(4), SOL_SOCKET | (long)SCM_RIGHTS << 32, 1};
    struct msghdr message = {0, 0, &(struct iovec){buffer, 3}, 1, control, sizeof control};
    sendmsg(client, &message, 0), SHOW(recvmsg(accept(listener, 0, 0), &message, 0));
    dprintf(control[2], "through another descriptor: %d\n", control[2] != 1);
    pair(SOCK_SEQPACKET), write(ends[0], "abcde", 5), write(ends[0], "f", 1);
    SHOW(recvmsg(ends[1], &message, 0), message.msg_flags), SHOW(read(ends[1], buffer, 9));
}

static struct sockaddr_in address;
static int on_loopback(int kind) {
    int made = socket(AF_INET, kind, 0);
    address = (struct sockaddr_in){AF_INET, 0, {htonl(INADDR_LOOPBACK)}};
    bind(made, (void *)&address, sizeof address), getsockname(made, (void *)&address, &(socklen_t){sizeof address});
    return made;
}
static int dial(int from) { return connect(from, (void *)&address, sizeof address); }
static int option(int of, int level, int name) { int value; return getsockopt(of, level, name, &value, &(socklen_t){4}) ?: value; }

static void tcp(void) {
    int listener = on_loopback(SOCK_STREAM), client = socket(AF_INET, SOCK_STREAM, 0);
    SHOW(read(client, buffer, 1)), SHOW(bind(client, (void *)&address, sizeof address)), SHOW(dial(client));
    setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &(int){1}, 4), listen(listener, 1);
    SHOW(dial(client)), SHOW(dial(client));
    int server = accept(listener, 0, 0);
    SHOW(option(server, IPPROTO_TCP, TCP_NODELAY)), SHOW(option(listener, SOL_SOCKET, SO_ACCEPTCONN));
    write(client, "ab", 2), read(server, buffer, 1), close(server), SHOW(read(client, buffer, 1));
}

static void tcp_limits(void) {
    static const int OPTIONS[] = {TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_KEEPCNT, TCP_SYNCNT, TCP_USER_TIMEOUT};
    static const int VALUES[] = {-1, 0, 1, 127, 128, 32767, 32768};
    file = socket(AF_INET, SOCK_STREAM, 0);
    for (int i = 0; i < 5; i++)
        for (int j = 0; j < 7; j++) SHOW(setsockopt(file, IPPROTO_TCP, OPTIONS[i], &VALUES[j], 4));
}

static void udp(void) {
    int server = on_loopback(SOCK_DGRAM), client = socket(AF_INET, SOCK_DGRAM, 0);
    SHOW(write(client, "x", 1)), dial(client), SHOW(write(client, buffer, 70000));
    write(client, "abc", 3), write(client, "", 0);
    SHOW(recv(server, buffer, 1, MSG_TRUNC)), SHOW(recvfrom(server, buffer, 9, 0, (void *)&address, &(socklen_t){sizeof address}));
    sendto(server, "de", 2, 0, (void *)&address, sizeof address), SHOW(read(client, buffer, 9));
    close(server), write(client, "x", 1), SHOW(read(client, buffer, 9));
}

static void own_process(void) {
    pthread_attr_t attributes;
    char *stack;
    size_t size;
    pthread_getattr_np(first, &attributes), pthread_attr_getstack(&attributes, (void **)&stack, &size);
    SHOW((char *)&size > stack && (char *)&size < stack + size);
    read(open("/proc/self/cmdline", O_RDONLY), buffer, 4096), puts(buffer + strlen(buffer) + 1);
    dup2(create("a", "text", 0600), 30), puts(basename(realpath("/proc/self/fd/30", 0)));
    SHOW(read(open("/dev/fd/30", O_RDONLY), buffer, 9)), SHOW(write(open("/dev/full", O_WRONLY), "x", 1));
    prctl(PR_SET_NAME, "a name that is too long"), prctl(PR_GET_NAME, buffer), puts(buffer);
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){3, 3}), SHOW(dup(1));
    SHOW(dup2(1, 30) < 0), SHOW(fcntl(30, F_GETFD));
}

static struct shmid_ds segment;
static long attachments(int id) { return shmctl(id, IPC_STAT, &segment) ?: segment.shm_nattch; }

static void segment_keys(void) {
    // Natively, all processes of the machine share the keys.
    int key = 0x5e000000 + getpid();
    SHOW(shmget(key, 1, 0600)), SHOW(shmget(key, 0, IPC_CREAT | 0600)), SHOW(shmget(key, -1, IPC_CREAT | 0600));
    int id = shmget(key, 100, IPC_CREAT | IPC_EXCL | 0640);
    SHOW(shmget(key, 0, 0) == id), SHOW(shmget(key, 100, IPC_CREAT) == id), SHOW(shmget(key, 101, 0)), SHOW(shmget(key, 1, IPC_CREAT | IPC_EXCL));
    SHOW(attachments(id)), SHOW(segment.shm_segsz), SHOW(segment.shm_perm.mode), SHOW(segment.shm_perm.__key == key);
    SHOW(segment.shm_perm.uid == getuid()), SHOW(segment.shm_cpid == getpid()), SHOW(segment.shm_lpid), SHOW(segment.shm_atime);
    reap(CHILD(strcpy(shmat(shmget(key, 0, 0), 0, 0), "outlives its writer")), 0);
    segment.shm_perm.mode = 0400, SHOW(shmctl(id, IPC_SET, &segment)), SHOW(shmctl(id, 99, &segment));
    SHOW(!getuid() || (shmat(id, 0, 0) == (void *)-1 && errno == EACCES));
    char *text = shmat(id, 0, SHM_RDONLY);
    SHOW(shmctl(id, IPC_RMID, 0)), puts(text), SHOW(shmget(key, 0, 0));
    SHOW(attachments(id)), SHOW(segment.shm_perm.mode), SHOW(segment.shm_perm.__key), SHOW(segment.shm_lpid == getpid());
    SHOW(shmdt(text)), SHOW(attachments(id)), SHOW(shmat(id, 0, 0)), SHOW(shmctl(id, IPC_RMID, 0));
}

static void segment_addresses(void) {
    int id = shmget(IPC_PRIVATE, 3 * 4096, 0600);
    char *one = shmat(id, 0, 0), *two = shmat(id, 0, SHM_RDONLY);
    shmctl(id, IPC_RMID, 0), one[5000] = 7, SHOW(two[5000]);
    SHOW(WTERMSIG(reap(CHILD(prctl(PR_SET_DUMPABLE, 0), *two = 1), 0)));
    SHOW(shmat(id, two, 0)), SHOW(shmat(id, 0, SHM_REMAP)), SHOW(shmat(id, two, SHM_REMAP) == two), SHOW(attachments(id));
    SHOW(shmdt(two + 1)), SHOW(shmdt(two + 4096)), SHOW(shmdt(two)), SHOW(shmdt(two));
    SHOW(shmat(id, two + 1, 0)), SHOW(shmat(id, two + 1, SHM_RND) == two);
    munmap(two + 4096, 4096), SHOW(attachments(id)), SHOW(shmdt(two)), SHOW(attachments(id));
    SHOW(shmdt(mmap(0, 1, PROT_READ, MAP_SHARED | MAP_ANONYMOUS, -1, 0)));
    munmap(one, 3 * 4096), SHOW(attachments(id));
}

static void segment_attachments(void) {
    int made = shmget(IPC_PRIVATE, sizeof(sem_t), 0600);
    sem_t *ready = shmat(made, 0, 0);
    shmctl(made, IPC_RMID, 0), sem_init(ready, 1, 0);
    int child = CHILD(usleep(10000), sem_post(shmat(made, 0, 0)), pause());
    sem_wait(ready), SHOW(attachments(made));
    // A zombie has none.
    kill(child, SIGKILL), waitid(P_PID, child, &(siginfo_t){}, WEXITED | WNOWAIT), SHOW(attachments(made));
    pair(SOCK_STREAM), child = CHILD(dup2(ends[1], 0), dup2(ends[1], 1), execl("/bin/sh", "sh", "-c", "echo; read line", NULL));
    read(ends[0], buffer, 1), SHOW(attachments(made)), kill(child, SIGKILL);
    child = CHILD(pause()), shmdt(ready), SHOW(attachments(made));
    kill(child, SIGKILL), reap(child, 0), SHOW(attachments(made));
}

int main(int count, char **arguments) {
    setvbuf(stdout, 0, _IOLBF, 0), first = pthread_self();
#define CASE(name) count < 2 ? (void)puts(#name) : strcmp(arguments[1], #name) ? (void)0 : name()
    CASE(shared_offset), CASE(socket_timeouts), CASE(interrupted_read), CASE(restarted_read), CASE(rounding);
    CASE(whole_transfers), CASE(pipes), CASE(children), CASE(groups), CASE(execution), CASE(waiting_for_signals);
    CASE(readiness), CASE(links_and_modes), CASE(record_locks), CASE(shared_mappings), CASE(unix_sockets);
    CASE(tcp), CASE(udp), CASE(own_process), CASE(segment_keys), CASE(segment_addresses), CASE(segment_attachments);
    CASE(lock_conversion), CASE(deadlock), CASE(not_regular_files), CASE(removed_directory), CASE(tcp_limits);
    if (count > 1) CASE(executed);
    return 0;
}
