package main

import (
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// cpuSeconds reads the CPU clock of a process, or of this process for pid 0.
func cpuSeconds(pid int) float64 {
	clock := int32(^pid<<3 | 2) // what clock_getcpuclockid(3) returns on Linux
	var used unix.Timespec
	check(unix.ClockGettime(clock, &used))
	return float64(used.Nano()) / 1e9
}

func brokerCPU() (seconds float64) {
	for pid := range strings.SplitSeq(*pids, ",") {
		seconds += cpuSeconds(must(strconv.Atoi(pid)))
	}
	return seconds
}

// A preciseTimer replaces time.Sleep, which is up to 1 ms late: as much as the measured latency.
type preciseTimer struct {
	descriptor int
	file       *os.File
}

func newPreciseTimer() preciseTimer {
	descriptor := must(unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC))
	return preciseTimer{descriptor, os.NewFile(uintptr(descriptor), "timer")}
}

func (timer preciseTimer) sleepUntil(due time.Time) {
	if wait := time.Until(due); wait > 0 {
		expiry := unix.ItimerSpec{Value: unix.NsecToTimespec(wait.Nanoseconds())}
		check(unix.TimerfdSettime(timer.descriptor, 0, &expiry, nil))
		must(timer.file.Read(make([]byte, 8)))
	}
}
