/*
 * Usage: delay MICROSECONDS COMMAND [ARGUMENT...]
 *
 * Runs a command in a new network namespace, which needs no privileges. There, a packet sent to
 * 192.0.2.2 arrives at 192.0.2.1 after the given delay, and so does its reply. A child process
 * relays the packets through a TUN device, because many kernels are built without netem. Its PID is
 * passed to the command in RAFT_KV_BENCH_RELAY.
 */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/ip.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { MTU_BYTES = 9000, QUEUE_PACKETS = 4096, NS_PER_SECOND = 1000000000 };

static struct packet {
  int64_t due_ns;
  ssize_t length;
  union {
    struct iphdr header;
    char bytes[MTU_BYTES];
  };
} queue[QUEUE_PACKETS];

static void check(long result, const char *action) {
  if (result < 0) err(1, "cannot %s", action);
}

static int64_t now_ns(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return (int64_t)time.tv_sec * NS_PER_SECOND + time.tv_nsec;
}

static void write_file(const char *path, const char *format, unsigned id) {
  int file = open(path, O_WRONLY);
  if (file < 0 || dprintf(file, format, id, id) < 0) err(1, "cannot write %s", path);
  close(file);
}

static void enter_namespace(void) {
  unsigned user = geteuid(), group = getegid();
  check(unshare(CLONE_NEWUSER | CLONE_NEWNET), "create a network namespace");
  write_file("/proc/self/setgroups", "deny", 0);
  write_file("/proc/self/uid_map", "%u %u 1", user);
  write_file("/proc/self/gid_map", "%u %u 1", group);
}

/* Brings up the namespace's interfaces, and returns the TUN device. */
static int open_device(void) {
  int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
  check(device, "open /dev/net/tun");
  struct ifreq request = {.ifr_name = "delay", .ifr_flags = IFF_TUN | IFF_NO_PI};
  check(ioctl(device, TUNSETIFF, &request), "create a TUN device");
  int control = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {inet_addr("192.0.2.1")}};
  memcpy(&request.ifr_addr, &address, sizeof address);
  check(ioctl(control, SIOCSIFADDR, &request), "set the address");
  address.sin_addr.s_addr = inet_addr("192.0.2.2");
  memcpy(&request.ifr_dstaddr, &address, sizeof address);
  check(ioctl(control, SIOCSIFDSTADDR, &request), "set the peer address");
  request.ifr_mtu = MTU_BYTES;
  check(ioctl(control, SIOCSIFMTU, &request), "set the MTU");
  request.ifr_flags = IFF_UP;
  check(ioctl(control, SIOCSIFFLAGS, &request), "bring up the TUN device");
  struct ifreq loopback = {.ifr_name = "lo", .ifr_flags = IFF_UP};
  check(ioctl(control, SIOCSIFFLAGS, &loopback), "bring up loopback");
  return device;
}

/* Returns each packet with its addresses swapped, which leaves the checksums valid. */
static _Noreturn void relay(int device, int64_t delay_ns) {
  prctl(PR_SET_TIMERSLACK, 1);
  for (uint64_t head = 0, tail = 0;;) {
    for (; head < tail && queue[head % QUEUE_PACKETS].due_ns <= now_ns(); head++) {
      struct packet *packet = &queue[head % QUEUE_PACKETS];
      check(write(device, packet->bytes, packet->length), "deliver a packet");
    }
    int64_t wait_ns = head == tail ? NS_PER_SECOND : queue[head % QUEUE_PACKETS].due_ns - now_ns();
    if (wait_ns < 0) wait_ns = 0;
    struct timespec timeout = {wait_ns / NS_PER_SECOND, wait_ns % NS_PER_SECOND};
    struct pollfd input = {.fd = device, .events = tail - head < QUEUE_PACKETS ? POLLIN : 0};
    if (ppoll(&input, 1, &timeout, NULL) <= 0) continue;
    while (tail - head < QUEUE_PACKETS) {
      struct packet *packet = &queue[tail % QUEUE_PACKETS];
      packet->length = read(device, packet->bytes, MTU_BYTES);
      if (packet->length < 0 && errno == EAGAIN) break;
      check(packet->length, "receive a packet");
      if (packet->header.version != 4) continue;
      uint32_t source = packet->header.saddr;
      packet->header.saddr = packet->header.daddr;
      packet->header.daddr = source;
      packet->due_ns = now_ns() + delay_ns;
      tail++;
    }
  }
}

int main(int count, char **arguments) {
  if (count < 3) errx(2, "usage: delay MICROSECONDS COMMAND [ARGUMENT...]");
  enter_namespace();
  int device = open_device();
  pid_t parent = getpid(), child = fork();
  check(child, "start the relay");
  if (child == 0) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    if (getppid() != parent) return 0;
    relay(device, atoll(arguments[1]) * 1000);
  }
  char pid[16];
  snprintf(pid, sizeof pid, "%d", child);
  setenv("RAFT_KV_BENCH_RELAY", pid, 1);
  execvp(arguments[2], arguments + 2);
  err(1, "cannot run %s", arguments[2]);
}
