/**
 * Intentional differences from dockerd's responses. Each reason appears verbatim in
 * `docs/reference/docker-compatibility.md`. A missing feature is not a valid reason.
 */

interface IntentionalDifference {
  /**
   * Matched against text such as `GET /info .Swarm.NodeAddr: "" → "127.0.0.1"`, with IDs masked.
   */
  readonly where: RegExp
  /** Limits the rule to the commands with these numbers. */
  readonly commands?: readonly string[]
  /** Limits the rule to clients that use this API version. */
  readonly apiVersion?: string
  readonly why: string
}

export const INTENTIONAL_DIFFERENCES: readonly IntentionalDifference[] = [
  {
    where:
      /^GET \/version \.(?:Platform|Components\[\]|Version|SkeinVersion)|^GET \/info \.(?:ID|Driver|DriverStatus|Runtimes|DefaultRuntime|InitBinary|ContainerdCommit|RuncCommit|InitCommit|Labels|SkeinVersion)\b|\.Description\.Engine\.Labels/,
    why: '`info` and `version` describe Skein’s own components, such as its executor and load balancer.',
  },
  {
    where: /^GET \/version \.ApiVersion|Maximum supported API version/,
    why: 'The highest supported API version is 1.50.',
  },
  {
    where: /^GET \/info \.(?:NFd|NGoroutines|NEventsListener): /,
    why: '`info` omits dockerd’s debugging counters.',
  },
  {
    where:
      /^GET \/info \.(?:KernelMemory|BridgeNf\w+|RegistryConfig\.AllowNondistributable\w+): |\.VirtualSize: /,
    apiVersion: '1.50',
    why: 'Fields that API 1.50 removed are absent from responses in that version.',
  },
  {
    where: /\.Plugins\.(?:Network|Log)|\.Description\.Engine\.Plugins\[\]/,
    why: 'A node lists only the network, volume and log drivers that Skein provides.',
  },
  {
    where: /^GET \/nodes\/.* \.SkeinDrain: /,
    why: '`node inspect` includes the progress of a drain, as `SkeinDrain`.',
  },
  {
    where:
      /^GET \/containers\/.* \.(?:\w+Path|GraphDriver\.Data\.\w+|HostConfig\.(?:MaskedPaths|Runtime)|NetworkSettings\.SandboxID): /,
    why: 'Container `inspect` shows the paths, runtime and kernel restrictions that this node uses.',
  },
  {
    where:
      /^POST \/exec\/<id>\/start \[\]\.(?:stream|data): |^GET \/exec\/<id>\/json \.ExitCode: 126 → 127/,
    commands: ['065'],
    why: 'An `exec` that fails to start prints its error on standard error, and has the exit code of current Docker.',
  },
  {
    where: /^GET \/containers\/s3\/json \.message: .* has several containers/,
    why: 'The error for a service name that matches several containers lists them.',
  },
  {
    where: /^GET \/images\/nosuchobject\/json \.message/,
    why: 'The error for a missing image quotes the name exactly as it was requested.',
  },
  {
    where: /^GET \/info \.LiveRestoreEnabled/,
    why: 'Live restore is always enabled: containers keep running while the daemon is down.',
  },
  {
    where: /TLSInfo\.TrustRoot/,
    why: 'The swarm’s trust root is an Ed25519 key, not a certificate.',
  },
  {
    where: /^GET \/distribution\/bb:1\/json status: "500 /,
    why: 'Distribution queries for an image that a node already has succeed without a registry.',
  },
  {
    where: /^GET \/distribution\/.* \.Descriptor\.mediaType/,
    why: 'Images have OCI manifests.',
  },
  {
    where: /\/logs content type: "" → /,
    why: 'Log responses have a content type, as in newer versions of dockerd.',
  },
  {
    where: /status: "500 (\{.*\})" → "(?:4\d\d|503) \1"/,
    why: 'Errors that the user can act on have status 4xx or 503 instead of 500.',
  },
  {
    where: /\.RepoDigests: (?:null|\[\]) → /,
    why: 'Every image has `RepoDigests`, including images loaded from an archive.',
  },
  {
    where: /\.Copies: absent/,
    why: 'Images have an extra field, `Copies`, that reports how many nodes store them.',
  },
  {
    where: /^POST \/swarm\/join (?:status: ".*token|\.message: ".*token)/,
    why: 'The error for a rejected join token explains what is wrong with it.',
  },
  {
    where: /^POST \/swarm\/leave \.message: "You are attempting to leave.* → "You are attempting/,
    why: 'The error for a manager that cannot leave explains what `--force` does in Skein.',
  },
  {
    where: /\.Warnings: (?:absent|null) → \["networks: tasks on /,
    why: 'A service gets a warning if its networks do not reach some of its nodes.',
  },
  {
    where:
      /\.Status\.(?:Err: "starting container failed|ContainerStatus: .*"ExitCode":127\} → absent)/,
    why: 'A task whose container fails to start has the runtime’s error and no container ID.',
  },
  {
    where: /^GET \/images\/.*\.message: "no such image/,
    why: 'The error for a missing image quotes the name exactly as it was requested.',
  },
  {
    where: /\.ContainerSpec\.Image: "([^"@]+)" → "\1@<digest>"$/,
    why: 'Services are pinned to an image’s digest even if it is in no registry, so all replicas run the same image.',
  },
  {
    where: /^GET \/tasks.* \[?\]?\.?NetworksAttachments(?:\[\])?(?:: absent|\.)/,
    why: 'A task has one address in the swarm, and its attachments show only each network’s name and driver.',
  },
  {
    where:
      /^GET \/networks\S* (?:\[\])?\.(?:EnableIPv4: absent|Services: absent|IPAM\.Config\[\]\.Gateway: absent)|\.NoNewPrivileges: absent → false|\.(?:GwPriority|DNSNames): absent|^POST \/volumes\/prune status: "400 .*Invalid filter 'all'/,
    why: 'Fields from newer API versions are also returned to older clients.',
  },
  {
    where:
      /^GET \/networks\S* (?:\[\])?\.(?:Id: "<id>" → "(?:none|host|bridge)"|IPAM\.Config\[\]: .*→ absent|Options\.com\.docker\.network\.)|^GET \/networks \[\]: \{"Name":"docker_gwbridge"/,
    why: 'There is no `docker0` or `docker_gwbridge`, and networks have no VXLAN IDs.',
  },
  {
    where: /^GET \/networks\/\S* \.(?:Containers\.|Peers)/,
    why: 'A swarm network has no load balancer endpoint, and its peers are named by hostname.',
  },
  {
    where: /^POST \/networks.*→ "503 .*This node is not a swarm manager/,
    why: 'Errors that the user can act on have status 4xx or 503 instead of 500.',
  },
  {
    where:
      /\.DefaultAddrPool|^GET \/networks \[\]\.IPAM\.Config\[\]\.(?:Subnet: "<address>\/24" → "<address>\/13"|Gateway: "<address>" → absent)/,
    why: 'Task addresses on all networks come from one range, which is divided among the nodes.',
  },
  {
    where: /^GET \/info \.Warnings: .*has no effect/,
    why: '`info` warns about swarm settings that have no effect.',
  },
  {
    where: /\.message: ".* is in use by service <id>" → ".* is in use by service \w+ \(<id>\)"/,
    why: 'The error for a network in use gives the service’s name as well as its ID.',
  },
  {
    where:
      /\.Status\.Message: "started" → "started, waiting for it to listen|^GET \/tasks \[\]\.Status\.State: "running" → "starting"/,
    commands: ['357', '359'],
    why: 'A task that serves a port stays in the `starting` state until it listens on that port.',
  },
  {
    where: /\.VirtualIPs\[\]\.Addr: "<address>\/24" → "<address>\/32"/,
    why: 'A service’s ingress address is a node address, because published ports answer on every node.',
  },
  {
    where: /^GET \/networks\/\S* \.IPAM\.Config\[\]: absent → \{"Subnet":"f/,
    why: 'A network with IPv6 reports its IPv6 subnet.',
  },
  {
    where: /\.message: "invalid character .* → "request body: invalid JSON/,
    why: 'The error for a malformed JSON body gives the position of the problem.',
  },
  {
    where: /\.message: ".*loss of quorum" → "attempting to demote the last manager/,
    why: 'The error for demoting the last manager names that reason instead of a loss of quorum.',
  },
  {
    where: /^GET \/tasks \[\]\.Status\.PortStatus\.Ports\[\]: .* → absent/,
    why: 'A task lists each published port once, not once per IP version.',
  },
  {
    where: /^GET \/networks \[\]: \{"Name":"st_\w+",.* → absent/,
    commands: ['409', '410'],
    why: 'The networks of a removed stack disappear immediately, while its last tasks are still stopping.',
  },
  {
    where: /RootRotationInProgress: true → false/,
    why: 'Root key rotation takes effect immediately.',
  },
  {
    where: /^GET \/system\/df \.(?:Volumes\[\]: .* → absent|Images\[\]\.Repo)/,
    commands: ['526'],
    why: 'Fields from newer API versions are also returned to older clients.',
  },
  {
    where: /^GET \/info \.Swarm\.(?:NodeID: "" → "<id>"|NodeAddr: "<address>" → "")/,
    commands: ['440', '442', '443'],
    why: 'A locked manager reports its node ID, but reports its address only after it is unlocked.',
  },
  {
    where:
      /ManagerStatus\.Leader: true → absent|^POST \/services\/create status: .* does not have a leader|^GET \/(?:services|nodes) status: "500 .* → "200 |^GET \/info \.Swarm\./,
    commands: ['450', '451', '452', '453', '458', '459', '461'],
    why: 'Without a quorum no node is shown as leader, and each node serves reads from its own replica.',
  },
  {
    where: /CAConfig\.ForceRotate: absent → \d/,
    commands: ['462', '463'],
    why: '`--force-new-cluster` keeps the swarm’s settings, including the root key rotation count.',
  },
  {
    where:
      /^GET \/nodes \[\]\.(?:Spec\.Role: "manager" → "worker"|Status\.(?:State|Message): .*"unknown\b)/,
    commands: ['463'],
    why: 'After `--force-new-cluster` the other managers are workers, and node status is reported immediately.',
  },
]
