// A network switch that delays every frame by the same time. delay.py starts it.
//
//     delay MICROSECONDS
//
// It forwards frames between all interfaces of its network namespace. The socket's receive queue
// holds the frames in flight: the kernel stamps each frame on arrival, and the relay sleeps until
// the oldest one is due. So a late wake-up does not add to the delay of the frames behind it.

#include <arpa/inet.h>
#include <err.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/virtio_net.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <time.h>

enum { MAX_PORTS = 64, QUEUE_BYTES = 4 << 20, NS_PER_S = 1000000000 };

// With the first header, a frame keeps its checksum and segmentation offloads.
static struct {
    struct virtio_net_hdr offloads;
    struct ethhdr ethernet;
    char payload[1 << 17];
} frame;

// The MAC address of the host behind each port, by interface index.
static unsigned char hosts[MAX_PORTS][ETH_ALEN];

static void set_option(int relay, int level, int name, int value) {
    if (setsockopt(relay, level, name, &value, sizeof value) != 0) err(1, "setsockopt %d", name);
}

// Waits for the next frame, learns its sender's port, and returns its length.
static size_t receive(int relay, int *port, struct timespec *arrival) {
    struct sockaddr_ll source;
    struct iovec data = {&frame, sizeof frame};
    _Alignas(struct cmsghdr) char stamp[CMSG_SPACE(sizeof *arrival)];
    struct msghdr message = {
        .msg_name = &source, .msg_namelen = sizeof source,
        .msg_iov = &data, .msg_iovlen = 1,
        .msg_control = stamp, .msg_controllen = sizeof stamp,
    };
    ssize_t length = recvmsg(relay, &message, 0);
    if (length < 0) err(1, "recvmsg");
    if (source.sll_ifindex >= MAX_PORTS) errx(1, "too many ports");
    *port = source.sll_ifindex;
    memcpy(hosts[*port], frame.ethernet.h_source, ETH_ALEN);
    memcpy(arrival, CMSG_DATA(CMSG_FIRSTHDR(&message)), sizeof *arrival);
    return length;
}

// Sends the frame to its host. A broadcast goes to all other hosts.
static void forward(int relay, size_t length, int source, const struct if_nameindex *ports) {
    int is_broadcast = frame.ethernet.h_dest[0] & 1;
    for (; ports->if_index != 0; ports++) {
        int port = ports->if_index;
        if (port == source || port >= MAX_PORTS) continue;
        if (!is_broadcast && memcmp(hosts[port], frame.ethernet.h_dest, ETH_ALEN) != 0) continue;
        struct sockaddr_ll target = {.sll_family = AF_PACKET, .sll_ifindex = port};
        // This fails for interfaces that are down, such as the loopback interface.
        sendto(relay, &frame, length, 0, (struct sockaddr *)&target, sizeof target);
    }
}

int main(int count, char **arguments) {
    if (count != 2) errx(2, "usage: delay MICROSECONDS");
    long delay_ns = atol(arguments[1]) * 1000;
    const struct if_nameindex *ports = if_nameindex();
    if (ports == NULL) err(1, "if_nameindex");
    int relay = socket(AF_PACKET, SOCK_RAW, htons(ETH_P_ALL));
    if (relay < 0) err(1, "socket");
    set_option(relay, SOL_PACKET, PACKET_VNET_HDR, 1);
    set_option(relay, SOL_PACKET, PACKET_IGNORE_OUTGOING, 1);
    set_option(relay, SOL_SOCKET, SO_TIMESTAMPNS, 1);
    set_option(relay, SOL_SOCKET, SO_RCVBUF, QUEUE_BYTES);
    prctl(PR_SET_TIMERSLACK, 1);  // by default, a sleep may take 50 µs longer
    puts("ready");
    fflush(stdout);
    for (;;) {
        int source;
        struct timespec due;
        size_t length = receive(relay, &source, &due);
        due.tv_nsec += delay_ns;
        due.tv_sec += due.tv_nsec / NS_PER_S;
        due.tv_nsec %= NS_PER_S;
        clock_nanosleep(CLOCK_REALTIME, TIMER_ABSTIME, &due, NULL);
        forward(relay, length, source, ports);
    }
}
