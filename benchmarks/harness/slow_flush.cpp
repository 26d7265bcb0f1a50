// slow_flush LEAST_MS MOST_MS COMMAND...: runs a command as on a disk whose flushes take that much longer.
//
// A seccomp filter holds each flush until a second process lets it go on. Unlike LD_PRELOAD, that works for Go's raw
// system calls, and unlike strace it leaves all other calls at full speed. The command keeps this process id.
// If FLUSH_LOG names a file, the id of each flushing thread is appended to it.
#include <err.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include <chrono>
#include <cstddef>
#include <cstdlib>
#include <random>
#include <thread>
#include <vector>

namespace {

// LMDB ends a commit with a write of this size to a descriptor that has O_DSYNC.
constexpr unsigned LMDB_META_BYTES = 120;

// A system call that flushes if one of its arguments passes a test. The default test always passes.
struct Flush {
  unsigned call;
  unsigned argument = 0;
  unsigned short test = BPF_JGE;
  unsigned value = 0;
};

constexpr Flush FLUSHES[] = {
    {SYS_fsync}, {SYS_fdatasync}, {SYS_pwritev2, 5, BPF_JSET, RWF_DSYNC}, {SYS_pwrite64, 2, BPF_JEQ, LMDB_META_BYTES}};

// Returns the descriptor on which the flushes of this process and its descendants are announced.
int hold_flushes() {
  std::vector<sock_filter> steps;
  for (const auto& flush : FLUSHES) {
    const unsigned argument_offset = offsetof(seccomp_data, args) + flush.argument * sizeof(__u64);
    steps.push_back(BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(seccomp_data, nr)));
    steps.push_back(BPF_JUMP(BPF_JMP | BPF_JEQ, flush.call, 0, 3));
    steps.push_back(BPF_STMT(BPF_LD | BPF_W | BPF_ABS, argument_offset));
    steps.push_back(BPF_JUMP(BPF_JMP | flush.test, flush.value, 0, 1));
    steps.push_back(BPF_STMT(BPF_RET, SECCOMP_RET_USER_NOTIF));
  }
  steps.push_back(BPF_STMT(BPF_RET, SECCOMP_RET_ALLOW));
  sock_fprog program{static_cast<unsigned short>(steps.size()), steps.data()};
  // Go preempts by signals. Without the second flag, each would make a flush start again.
  const auto flags = SECCOMP_FILTER_FLAG_NEW_LISTENER | SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
  prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
  return syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, flags, &program);
}

// Lets one flush go on at a time, as a disk does, until the command has ended.
void delay_flushes(int flushes, int command, std::uniform_real_distribution<> delay_ms) {
  std::minstd_rand random(std::random_device{}());
  const char* log_path = std::getenv("FLUSH_LOG");
  const int log = open(log_path ? log_path : "/dev/null", O_WRONLY | O_APPEND);
  pollfd watched[] = {{flushes, POLLIN, 0}, {command, POLLIN, 0}};
  while (poll(watched, std::size(watched), -1) > 0 && !watched[1].revents) {
    seccomp_notif flush{};
    if (ioctl(flushes, SECCOMP_IOCTL_NOTIF_RECV, &flush) < 0) continue;
    if (write(log, &flush.pid, sizeof flush.pid) < 0) warn("FLUSH_LOG");
    std::this_thread::sleep_for(std::chrono::duration<double, std::milli>(delay_ms(random)));
    seccomp_notif_resp go_on{flush.id, 0, 0, SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    ioctl(flushes, SECCOMP_IOCTL_NOTIF_SEND, &go_on);
  }
}

}  // namespace

int main(int count, char** words) {
  if (count < 4) errx(2, "usage: slow_flush LEAST_MS MOST_MS COMMAND...");
  const std::uniform_real_distribution<> delay_ms(std::stod(words[1]), std::stod(words[2]));
  const int command = syscall(SYS_pidfd_open, getpid(), 0);
  const int flushes = hold_flushes();
  if (command < 0 || flushes < 0) err(1, "it needs Linux 5.19 with seccomp");
  // Two forks, so that the command has no child that it did not start.
  if (fork() == 0) {
    if (fork() == 0) delay_flushes(flushes, command, delay_ms);
    return 0;
  }
  wait(nullptr);
  execvp(words[3], words + 3);
  err(1, "%s", words[3]);
}
