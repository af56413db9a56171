/**
 * Lists the system calls that a container may use by default, grouped by purpose. The list comes from Docker's default
 * profile (github.com/moby/profiles, June 2026).
 *
 * System calls of other architectures are harmless: libseccomp skips names that it does not know.
 */

const words = (text: string): readonly string[] => text.trim().split(/\s+/)

/** Allowed in every container. */
export const ALWAYS_ALLOWED: readonly string[] = [
  // Processes and threads. `clone` and `clone3` have their own rules.
  ...words(`execve execveat exit exit_group fork vfork wait4 waitid waitpid getpid getppid gettid getpgid getpgrp setpgid getsid setsid
    set_tid_address set_robust_list get_robust_list set_thread_area get_thread_area prctl restart_syscall rseq membarrier
    pidfd_open pidfd_send_signal process_mrelease kill tkill tgkill pause seccomp times getrusage sysinfo uname getcpu
    landlock_create_ruleset landlock_add_rule landlock_restrict_self map_shadow_stack cachestat uretprobe riscv_hwprobe`),
  // Signals.
  ...words(`rt_sigaction rt_sigpending rt_sigprocmask rt_sigqueueinfo rt_sigreturn rt_sigsuspend rt_sigtimedwait rt_sigtimedwait_time64
    rt_tgsigqueueinfo sigaltstack sigprocmask sigreturn signalfd signalfd4`),
  // Users, groups, capabilities, limits and priorities.
  ...words(`getuid getuid32 geteuid geteuid32 getgid getgid32 getegid getegid32 getgroups getgroups32 getresuid getresuid32 getresgid
    getresgid32 setuid setuid32 setgid setgid32 setgroups setgroups32 setreuid setreuid32 setregid setregid32 setresuid setresuid32
    setresgid setresgid32 setfsuid setfsuid32 setfsgid setfsgid32 capget capset getrlimit ugetrlimit setrlimit prlimit64 getpriority
    setpriority ioprio_get ioprio_set sched_getaffinity sched_setaffinity sched_getattr sched_setattr sched_getparam sched_setparam
    sched_getscheduler sched_setscheduler sched_get_priority_max sched_get_priority_min sched_rr_get_interval
    sched_rr_get_interval_time64 sched_yield`),
  // Memory.
  ...words(`brk mmap mmap2 munmap mprotect mremap madvise mincore mlock mlock2 mlockall munlock munlockall msync remap_file_pages
    memfd_create memfd_secret pkey_alloc pkey_free pkey_mprotect mseal`),
  // Files by path.
  ...words(`open openat openat2 creat access faccessat faccessat2 stat stat64 lstat lstat64 newfstatat fstatat64 statx statfs statfs64
    chdir getcwd mkdir mkdirat rmdir link linkat unlink unlinkat symlink symlinkat readlink readlinkat rename renameat renameat2 mknod
    mknodat chmod fchmodat fchmodat2 chown chown32 lchown lchown32 fchownat truncate truncate64 utime utimes utimensat
    utimensat_time64 futimesat getxattr lgetxattr setxattr lsetxattr listxattr llistxattr removexattr lremovexattr name_to_handle_at
    getxattrat setxattrat listxattrat removexattrat umask inotify_init inotify_init1 inotify_add_watch inotify_rm_watch fanotify_mark
    listmount statmount`),
  // Files by descriptor.
  ...words(`read readv pread64 preadv preadv2 write writev pwrite64 pwritev pwritev2 lseek _llseek close close_range dup dup2 dup3 fcntl
    fcntl64 flock fstat fstat64 fstatfs fstatfs64 fchdir fchmod fchown fchown32 ftruncate ftruncate64 fallocate fadvise64 fadvise64_64
    readahead fsync fdatasync sync syncfs sync_file_range getdents getdents64 ioctl fgetxattr fsetxattr flistxattr fremovexattr
    copy_file_range sendfile sendfile64 splice tee vmsplice pipe pipe2`),
  // Waiting for events.
  ...words(`select _newselect pselect6 pselect6_time64 poll ppoll ppoll_time64 epoll_create epoll_create1 epoll_ctl epoll_ctl_old
    epoll_wait epoll_wait_old epoll_pwait epoll_pwait2 eventfd eventfd2 futex futex_time64 futex_waitv futex_wait futex_wake
    futex_requeue io_setup io_destroy io_submit io_cancel io_getevents io_pgetevents io_pgetevents_time64`),
  // Time. The adjtime calls need a capability to set the clock, which the kernel checks.
  ...words(`time gettimeofday clock_gettime clock_gettime64 clock_getres clock_getres_time64 clock_nanosleep clock_nanosleep_time64
    clock_adjtime clock_adjtime64 adjtimex nanosleep alarm getitimer setitimer timer_create timer_delete timer_getoverrun timer_gettime
    timer_gettime64 timer_settime timer_settime64 timerfd_create timerfd_gettime timerfd_gettime64 timerfd_settime
    timerfd_settime64`),
  // Sockets. `socket` and `socketcall` have their own rules.
  ...words(`socketpair bind connect listen accept accept4 getsockname getpeername getsockopt setsockopt shutdown send sendto
    sendmsg sendmmsg recv recvfrom recvmsg recvmmsg recvmmsg_time64 getrandom`),
  // System V and POSIX message queues, semaphores and shared memory.
  ...words(`ipc msgctl msgget msgrcv msgsnd semctl semget semop semtimedop semtimedop_time64 shmat shmctl shmdt shmget mq_getsetattr
    mq_notify mq_open mq_timedreceive mq_timedreceive_time64 mq_timedsend mq_timedsend_time64 mq_unlink`),
  // Debugging inside a container is safe since Linux 4.8, which checks the filter after ptrace.
  ...words('ptrace process_vm_readv process_vm_writev'),
]

/** System calls that a capability allows. Several capabilities can allow the same call. */
export const ALLOWED_BY_CAPABILITY: Readonly<Record<string, readonly string[]>> = {
  CAP_DAC_READ_SEARCH: ['open_by_handle_at'],
  CAP_SYS_ADMIN:
    words(`bpf clone clone3 fanotify_init fsconfig fsmount fsopen fspick lookup_dcookie mount mount_setattr move_mount
    open_tree perf_event_open quotactl quotactl_fd setdomainname sethostname setns syslog umount umount2 unshare
    lsm_get_self_attr lsm_set_self_attr lsm_list_modules`),
  CAP_SYS_BOOT: ['reboot'],
  CAP_SYS_CHROOT: ['chroot'],
  CAP_SYS_MODULE: words('delete_module init_module finit_module'),
  CAP_SYS_PACCT: ['acct'],
  CAP_SYS_PTRACE: words('kcmp pidfd_getfd process_madvise'),
  CAP_SYS_RAWIO: words('iopl ioperm'),
  CAP_SYS_TIME: words('settimeofday stime clock_settime clock_settime64'),
  CAP_SYS_TTY_CONFIG: ['vhangup'],
  CAP_SYS_NICE: words('get_mempolicy mbind set_mempolicy set_mempolicy_home_node'),
  CAP_SYSLOG: ['syslog'],
  CAP_BPF: ['bpf'],
  CAP_PERFMON: ['perf_event_open'],
}

/** System calls that are allowed on one architecture only, by Go's name of the architecture. */
export const ALLOWED_BY_ARCHITECTURE: Readonly<Record<string, readonly string[]>> = {
  amd64: words('arch_prctl modify_ldt'),
  '386': ['modify_ldt'],
  arm64: words('arm_fadvise64_64 arm_sync_file_range sync_file_range2 breakpoint cacheflush set_tls'),
  arm: words('arm_fadvise64_64 arm_sync_file_range sync_file_range2 breakpoint cacheflush set_tls'),
  ppc64le: words('sync_file_range2 swapcontext'),
  riscv64: ['riscv_flush_icache'],
  s390x: words('s390_pci_mmio_read s390_pci_mmio_write s390_runtime_instr'),
}

/** The calls since Linux 4.9, in the order of their numbers. */
export const RECENT_CALLS = words(`pkey_mprotect pkey_alloc pkey_free statx io_pgetevents rseq uretprobe
  clock_gettime64 clock_settime64 clock_adjtime64 clock_getres_time64 clock_nanosleep_time64 timer_gettime64 timer_settime64
  timerfd_gettime64 timerfd_settime64 utimensat_time64 pselect6_time64 ppoll_time64 io_pgetevents_time64 recvmmsg_time64
  mq_timedsend_time64 mq_timedreceive_time64 semtimedop_time64 rt_sigtimedwait_time64 futex_time64 sched_rr_get_interval_time64
  pidfd_send_signal io_uring_setup io_uring_enter io_uring_register open_tree move_mount fsopen fsconfig fsmount fspick pidfd_open
  clone3 close_range openat2 pidfd_getfd faccessat2 process_madvise epoll_pwait2 mount_setattr quotactl_fd landlock_create_ruleset
  landlock_add_rule landlock_restrict_self memfd_secret process_mrelease futex_waitv set_mempolicy_home_node cachestat fchmodat2
  map_shadow_stack futex_wake futex_wait futex_requeue statmount listmount lsm_get_self_attr lsm_set_self_attr lsm_list_modules mseal
  setxattrat getxattrat listxattrat removexattrat open_tree_attr file_getattr file_setattr`)

/** The calls that Linux still has, and that are neither recent nor special to one architecture. */
export const OLD_CALLS: readonly string[] = [
  ...new Set([
    ...ALWAYS_ALLOWED,
    ...Object.values(ALLOWED_BY_CAPABILITY).flat(),
    ...words(`add_key keyctl request_key kexec_load kexec_file_load migrate_pages move_pages personality pivot_root socket swapon
      swapoff sysfs uselib userfaultfd ustat`),
  ]).difference(new Set(RECENT_CALLS)),
]
