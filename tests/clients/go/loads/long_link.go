package main

// The link between the nodes of the suite `distance`. It replaces netem, which some kernels lack.

import (
	"bufio"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

const (
	linkDevice = "long-link"
	// A packet of 64 KiB and its virtio header.
	linkPacketBytes = 65<<10 + 16
	// More than the TCP windows allow in flight. Beyond that, packets wait in the device's queue.
	linkPacketsMax = 4096
)

type latePacket struct {
	bytes []byte
	due   time.Time
}

// openLink creates a TUN device that leaves checksums and segmentation undone, as loopback does.
func openLink() int {
	device := must(unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0))
	request := must(unix.NewIfreq(linkDevice))
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	check(unix.IoctlIfreq(device, unix.TUNSETIFF, request))
	check(unix.IoctlSetInt(device, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4))
	return device
}

// longLink returns each packet that is routed to its device to the kernel, in order and after
// -duration. It responds to each line of its input with the number of bytes forwarded so far.
func longLink() {
	var forwarded atomic.Int64
	device := openLink()
	late, free := make(chan latePacket, linkPacketsMax), make(chan []byte, linkPacketsMax)
	go func() {
		for {
			var buffer []byte
			select {
			case buffer = <-free:
			default:
				buffer = make([]byte, linkPacketBytes)
			}
			length := must(unix.Read(device, buffer[:linkPacketBytes]))
			late <- latePacket{buffer[:length], time.Now().Add(*duration)}
		}
	}()
	go func() {
		// time.Sleep is up to 1 ms late, and the thread's default timer slack adds 50 µs.
		runtime.LockOSThread()
		check(unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0))
		for packet := range late {
			for wait := time.Until(packet.due); wait > 0; wait = time.Until(packet.due) {
				remaining := unix.NsecToTimespec(wait.Nanoseconds())
				_ = unix.Nanosleep(&remaining, nil) // the loop repeats an interrupted sleep
			}
			forwarded.Add(int64(must(unix.Write(device, packet.bytes))))
			select {
			case free <- packet.bytes:
			default:
			}
		}
	}()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(forwarded.Load())
	}
}
