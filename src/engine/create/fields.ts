/**
 * Lists every field of `POST /containers/create`, with its effect or the reason for its refusal. A test compares this
 * table with the request's types and the specification of the Engine API, so that no field is accepted and then
 * ignored.
 */

export type FieldRule =
  | { readonly effect: string; readonly test: string }
  /** A value that would have an effect is refused. */
  | { readonly refused: string; readonly test: string }

const SPEC = 'test/unit/runtime/spec'
const CREATE = 'test/unit/engine/create-request.test.ts'
const VALIDATE = 'test/unit/engine/validate.test.ts'
const USERNS = 'test/integration/daemon/userns.test.ts'
const MOUNTS = 'test/unit/engine/mount-requests.test.ts'
const REAL = 'test/integration/engine/containers.test.ts'

export const CONFIG_FIELDS: Readonly<Record<string, FieldRule>> = {
  Hostname: { effect: 'hostname of the UTS namespace, /etc/hostname, /etc/hosts, HOSTNAME', test: REAL },
  Domainname: { effect: 'domain name of the UTS namespace and in /etc/hosts', test: `${SPEC}/build.test.ts` },
  User: { effect: 'user and groups of the main process, looked up in the image', test: `${SPEC}/user.test.ts` },
  AttachStdin: { effect: 'stored for clients; attaching is a separate request', test: CREATE },
  AttachStdout: { effect: 'stored for clients; attaching is a separate request', test: CREATE },
  AttachStderr: { effect: 'stored for clients; attaching is a separate request', test: CREATE },
  ExposedPorts: { effect: 'published by -P, shown by ps and inspect', test: 'test/unit/engine/ports.test.ts' },
  Tty: { effect: 'a terminal instead of pipes', test: REAL },
  OpenStdin: { effect: 'a standard input that stays open', test: REAL },
  StdinOnce: { effect: 'closes standard input when the first client detaches', test: REAL },
  Env: { effect: "added to the image's environment", test: CREATE },
  Cmd: { effect: "replaces the image's command", test: CREATE },
  Healthcheck: { effect: 'probes and health status', test: 'test/unit/runtime/container/health.test.ts' },
  ArgsEscaped: { effect: 'Windows only; ignored, as in Docker', test: CREATE },
  Image: { effect: 'root filesystem and defaults', test: REAL },
  Volumes: { effect: 'anonymous volumes', test: MOUNTS },
  WorkingDir: { effect: 'working directory; created if missing', test: REAL },
  Entrypoint: { effect: "replaces the image's entrypoint", test: CREATE },
  NetworkDisabled: { effect: 'a network namespace with nothing but loopback', test: CREATE },
  MacAddress: { effect: "MAC address on the container's main network", test: CREATE },
  OnBuild: { effect: 'only applies to images; kept for commits', test: CREATE },
  Labels: { effect: "added to the image's labels", test: CREATE },
  StopSignal: { effect: 'signal that stops the container', test: REAL },
  StopTimeout: { effect: 'seconds that stop waits', test: REAL },
  Shell: { effect: 'shell of CMD-SHELL probes', test: 'test/unit/runtime/container/health.test.ts' },
  HostConfig: { effect: 'see the host configuration', test: CREATE },
  NetworkingConfig: {
    effect: 'endpoints: networks, addresses, aliases, MAC addresses, driver options, gateway priority',
    test: CREATE,
  },
}

export const HOST_CONFIG_FIELDS: Readonly<Record<string, FieldRule>> = {
  CpuShares: { effect: 'cgroup cpu weight', test: `${SPEC}/resources.test.ts` },
  Memory: { effect: 'cgroup memory limit', test: REAL },
  CgroupParent: { effect: "parent of the container's cgroups", test: VALIDATE },
  BlkioWeight: {
    effect: 'cgroup block weight, dropped with a warning where the machine lacks it',
    test: `${SPEC}/resources.test.ts`,
  },
  BlkioWeightDevice: { effect: 'cgroup block weight of a device', test: `${SPEC}/resources.test.ts` },
  BlkioDeviceReadBps: { effect: 'cgroup block throttle', test: `${SPEC}/resources.test.ts` },
  BlkioDeviceWriteBps: { effect: 'cgroup block throttle', test: `${SPEC}/resources.test.ts` },
  BlkioDeviceReadIOps: { effect: 'cgroup block throttle', test: `${SPEC}/resources.test.ts` },
  BlkioDeviceWriteIOps: { effect: 'cgroup block throttle', test: `${SPEC}/resources.test.ts` },
  CpuPeriod: { effect: 'CFS period', test: `${SPEC}/resources.test.ts` },
  CpuQuota: { effect: 'CFS quota', test: `${SPEC}/resources.test.ts` },
  CpuRealtimePeriod: {
    effect: 'real-time period, dropped with a warning where the machine lacks it',
    test: `${SPEC}/resources.test.ts`,
  },
  CpuRealtimeRuntime: {
    effect: 'real-time share, dropped with a warning where the machine lacks it',
    test: `${SPEC}/resources.test.ts`,
  },
  CpusetCpus: { effect: 'CPUs', test: `${SPEC}/resources.test.ts` },
  CpusetMems: { effect: 'memory nodes', test: `${SPEC}/resources.test.ts` },
  Devices: { effect: 'device nodes and their cgroup rules', test: `${SPEC}/devices.test.ts` },
  DeviceCgroupRules: { effect: 'rules of the devices cgroup', test: `${SPEC}/devices.test.ts` },
  DeviceRequests: { effect: 'GPUs and other CDI devices', test: 'test/e2e/devices.test.ts' },
  KernelMemory: {
    effect: 'without effect: the kernel has no such limit any more, and Docker ignores it too',
    test: CREATE,
  },
  KernelMemoryTCP: {
    effect: 'cgroup limit of TCP buffers, dropped with a warning where the machine lacks it',
    test: `${SPEC}/resources.test.ts`,
  },
  MemoryReservation: { effect: 'cgroup soft limit', test: `${SPEC}/resources.test.ts` },
  MemorySwap: { effect: 'cgroup limit of memory and swap', test: `${SPEC}/resources.test.ts` },
  MemorySwappiness: { effect: 'cgroup swappiness (version 1)', test: `${SPEC}/resources.test.ts` },
  NanoCpus: { effect: 'CFS quota for a period of 100 ms', test: REAL },
  OomKillDisable: { effect: 'no OOM killer (version 1)', test: `${SPEC}/resources.test.ts` },
  Init: { effect: 'tini as first process; refused where it is not installed', test: VALIDATE },
  Umask: { effect: 'umask of the processes', test: 'test/e2e/stack-jobs.test.ts' },
  PidsLimit: { effect: 'cgroup limit of processes', test: REAL },
  Ulimits: { effect: 'resource limits of the first process', test: `${SPEC}/ulimits.test.ts` },
  CpuCount: { refused: 'only for Windows', test: VALIDATE },
  CpuPercent: { refused: 'only for Windows', test: VALIDATE },
  IOMaximumIOps: { refused: 'only for Windows', test: VALIDATE },
  IOMaximumBandwidth: { refused: 'only for Windows', test: VALIDATE },
  Binds: { effect: 'directories of the host and volumes', test: MOUNTS },
  ContainerIDFile: { effect: 'none: the client writes the file', test: 'test/integration/daemon/run-options.test.ts' },
  LogConfig: {
    effect: 'json-file, local, journald, syslog, gelf, fluentd and none, with their options; others are refused',
    test: 'test/unit/runtime/log/driver.test.ts',
  },
  NetworkMode: { effect: "the container's main network, or whose namespace it shares", test: REAL },
  PortBindings: { effect: 'published ports', test: 'test/unit/engine/ports.test.ts' },
  RestartPolicy: {
    effect: 'restarts after an exit and with the daemon',
    test: 'test/unit/runtime/container/restart-policy.test.ts',
  },
  AutoRemove: { effect: 'removes the container when it exits', test: REAL },
  VolumeDriver: { effect: "default driver of the container's volumes", test: MOUNTS },
  VolumesFrom: { effect: 'mounts of another container', test: MOUNTS },
  Mounts: { effect: 'binds, volumes, tmpfs and images; other types are refused', test: MOUNTS },
  ConsoleSize: { effect: 'initial size of the terminal', test: `${SPEC}/build.test.ts` },
  Annotations: { effect: 'annotations of the OCI spec', test: `${SPEC}/build.test.ts` },
  CapAdd: { effect: 'capabilities', test: `${SPEC}/capabilities.test.ts` },
  CapDrop: { effect: 'capabilities', test: `${SPEC}/capabilities.test.ts` },
  CgroupnsMode: { effect: "cgroup namespace of its own, or the host's", test: VALIDATE },
  Dns: { effect: 'name servers', test: 'test/unit/engine/host-files.test.ts' },
  DnsOptions: { effect: 'resolver options', test: 'test/unit/engine/host-files.test.ts' },
  DnsSearch: { effect: 'search domains', test: 'test/unit/engine/host-files.test.ts' },
  ExtraHosts: { effect: 'lines of /etc/hosts', test: 'test/unit/engine/host-files.test.ts' },
  GroupAdd: { effect: 'supplementary groups', test: `${SPEC}/user.test.ts` },
  IpcMode: { effect: 'IPC namespace and /dev/shm', test: VALIDATE },
  Cgroup: { refused: "joining another container's cgroup", test: VALIDATE },
  Links: { effect: 'names of other containers; on the default bridge also their variables and ports', test: VALIDATE },
  OomScoreAdj: { effect: 'OOM score of the first process', test: VALIDATE },
  PidMode: { effect: 'PID namespace', test: VALIDATE },
  Privileged: { effect: 'all capabilities and devices, no seccomp, nothing masked', test: `${SPEC}/build.test.ts` },
  PublishAllPorts: { effect: 'every exposed port on a free port of the host', test: 'test/unit/engine/ports.test.ts' },
  ReadonlyRootfs: { effect: 'read-only root filesystem', test: REAL },
  SecurityOpt: {
    effect: 'no-new-privileges, seccomp, apparmor, systempaths, writable-cgroups, label=disable; others are refused',
    test: VALIDATE,
  },
  StorageOpt: { refused: 'needs quotas that overlayfs here lacks', test: VALIDATE },
  Tmpfs: { effect: 'tmpfs mounts', test: MOUNTS },
  UTSMode: { effect: 'UTS namespace', test: VALIDATE },
  UsernsMode: { effect: '`host` disables `--userns-remap` for the container; others are refused', test: USERNS },
  ShmSize: { effect: 'size of /dev/shm', test: `${SPEC}/build.test.ts` },
  Sysctls: { effect: "sysctls of the container's namespaces", test: VALIDATE },
  Runtime: { effect: 'crun or runc', test: REAL },
  Isolation: { effect: 'default and process mean the same on Linux; others are refused', test: VALIDATE },
  MaskedPaths: { effect: 'paths that are hidden', test: `${SPEC}/build.test.ts` },
  ReadonlyPaths: { effect: 'paths that are read-only', test: `${SPEC}/build.test.ts` },
}
