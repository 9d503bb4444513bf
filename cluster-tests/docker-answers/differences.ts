/**
 * Where answers differ from dockerd's on purpose. Each reason stands word for word in
 * `docs/reference/docker-compatibility.md`; that something is not built is none.
 */

export interface Purpose {
  /** Compared with `GET /info .Swarm.NodeAddr: "" → "127.0.0.1"`, ids masked. */
  readonly where: RegExp
  /** Only in these commands, by number. */
  readonly asked?: readonly string[]
  /** Only where the client speaks this version of the API. */
  readonly spoken?: string
  readonly why: string
}

export const ON_PURPOSE: readonly Purpose[] = [
  {
    where:
      /^GET \/version \.(?:Platform|Components\[\]|Version|SkeinVersion)|^GET \/info \.(?:ID|Driver|DriverStatus|Runtimes|DefaultRuntime|InitBinary|ContainerdCommit|RuncCommit|InitCommit|Labels|SkeinVersion)\b|\.Description\.Engine\.Labels/,
    why: 'Skein names its own parts: executor, load balancer, version',
  },
  {
    where: /^GET \/version \.ApiVersion|Maximum supported API version/,
    why: 'Skein speaks version 1.50 of the API',
  },
  {
    where: /^GET \/info \.(?:NFd|NGoroutines|NEventsListener): /,
    why: '`info` has no numbers for debugging dockerd',
  },
  {
    where:
      /^GET \/info \.(?:KernelMemory|BridgeNf\w+|RegistryConfig\.AllowNondistributable\w+): |\.VirtualSize: /,
    spoken: '1.50',
    why: 'members that version 1.50 of the API has no more are absent there',
  },
  {
    where: /\.Plugins\.(?:Network|Log)|\.Description\.Engine\.Plugins\[\]/,
    why: 'a node lists the network, volume and log drivers that it has',
  },
  {
    where:
      /^GET \/containers\/.* (?:\.(?:\w+Path|\w+Label|AppArmorProfile|ExecIDs|GraphDriver|HostConfig\.\w+Paths)|\S+\.(?:Endpoint|Sandbox)ID): /,
    why: '`inspect` of a container leaves out the engine’s internals: paths, security labels, ids of endpoints and execs',
  },
  {
    where:
      /^GET \/containers\/.* \.(?:HostConfig\.KernelMemory\w*|NetworkSettings\.(?:HairpinMode|Secondary\w+|\w*IPv6\w+)): .* → absent/,
    why: '`inspect` of a container leaves out empty members that Docker has deprecated',
  },
  {
    where: /^POST \/exec\/<id>\/start \[\]\.(?:stream|data): /,
    asked: ['065'],
    why: 'an `exec` that cannot start says why on standard error, in the words of the node’s runtime',
  },
  {
    where: /^GET \/images\/nosuchobject\/json \.message/,
    why: 'an image that is not there has the name that was asked for',
  },
  {
    where: /^GET \/info \.LiveRestoreEnabled/,
    why: 'containers run on while the daemon is away',
  },
  {
    where: /TLSInfo\.TrustRoot/,
    why: 'the root of a swarm is an Ed25519 key, not a certificate',
  },
  {
    where: /^GET \/distribution\/bb:1\/json status: "500 /,
    why: 'an image that a node has needs no registry',
  },
  {
    where: /^GET \/distribution\/.* \.Descriptor\.mediaType/,
    why: 'images have OCI manifests',
  },
  {
    where: /\/logs content type: "" → /,
    why: 'logs have a content type, as newer versions of dockerd give them',
  },
  {
    where: /status: "500 (\{.*\})" → "(?:4\d\d|503) \1"/,
    why: 'an error that the user can do something about does not have status 500',
  },
  {
    where: /\.RepoDigests: (?:null|\[\]) → /,
    why: 'all names of an image have its digest, also of one that was loaded',
  },
  {
    where: /\.Copies: absent/,
    why: 'images say on how many nodes they are (`Copies`)',
  },
  {
    where: /^POST \/swarm\/join (?:status: ".*token|\.message: ".*token)/,
    why: 'a join token that is refused says what is wrong with it',
  },
  {
    where: /^POST \/swarm\/leave \.message: "You are attempting to leave.* → "You are attempting/,
    why: 'a manager that may not leave says what `--force` does here',
  },
  {
    where: /\.Warnings: (?:absent|null) → \["networks: tasks on /,
    why: 'a service whose networks do not reach some of its nodes gets a warning',
  },
  {
    where:
      /\.Status\.(?:Err: "starting container failed|ContainerStatus: .*"ExitCode":127\} → absent)/,
    why: 'a container that cannot start has no id, and the words of the node’s own runtime',
  },
  {
    where: /^GET \/images\/.*\.message: "no such image/,
    why: 'an image that is not there has the name that was asked for',
  },
  {
    where: /\.ContainerSpec\.Image: "([^"@]+)" → "\1@<digest>"$/,
    why: 'an image that a node has is pinned to its digest, so that all replicas run the same',
  },
  {
    where: /^GET \/tasks.* \[?\]?\.?NetworksAttachments(?:\[\])?(?:: absent|\.)/,
    why: 'each task has one address in the swarm, and shows of its networks the name and the driver',
  },
  {
    where:
      /^GET \/networks\S* (?:\[\])?\.(?:EnableIPv4: absent|Services: absent|IPAM\.Config\[\]\.Gateway: absent)|\.NoNewPrivileges: absent → false|^POST \/volumes\/prune status: "400 .*Invalid filter 'all'/,
    why: 'members that newer versions of the API have are there for older ones, too',
  },
  {
    where:
      /^GET \/networks\S* (?:\[\])?\.(?:Id: "<id>" → "(?:none|host|bridge)"|IPAM\.Config\[\]: .*→ absent|Options\.com\.docker\.network\.)|^GET \/networks \[\]: \{"Name":"docker_gwbridge"/,
    why: 'the networks below those of a swarm are Skein’s own: no `docker0`, no `docker_gwbridge`, no VXLAN ids',
  },
  {
    where: /^GET \/networks\/\S* \.(?:Containers\.|Peers)/,
    why: 'a network does not list its containers: `service ps` does',
  },
  {
    where: /^POST \/networks.*→ "503 .*This node is not a swarm manager/,
    why: 'an error that the user can do something about does not have status 500',
  },
  {
    where:
      /\.DefaultAddrPool|^GET \/networks \[\]\.IPAM\.Config\[\]\.(?:Subnet: "<address>\/24" → "<address>\/13"|Gateway: "<address>" → absent)/,
    why: 'all networks of a swarm have their addresses from one range, in which each node has its part',
  },
  {
    where: /^GET \/info \.Warnings: .*has no effect/,
    why: '`info` warns of settings of a swarm that have no effect',
  },
  {
    where: /\.message: ".* is in use by service <id>" → ".* is in use by service \w+ \(<id>\)"/,
    why: 'who uses a network has a name in the refusal',
  },
  {
    where: /^GET \/tasks \[\]: .*"JobIteration"/,
    why: 'slots of a replicated job are numbered from 1',
  },
  {
    where:
      /\.Status\.Message: "started" → "started, waiting for it to listen|^GET \/tasks \[\]\.Status\.State: "running" → "starting"/,
    asked: ['357', '359'],
    why: 'a task that serves a port runs when it listens there, and says so until then',
  },
  {
    where: /\.VirtualIPs\[\]\.Addr: "<address>\/24" → "<address>\/32"/,
    why: 'published ports have the address of a node: they answer on every one',
  },
  {
    where: /^GET \/networks\/\S* \.IPAM\.Config\[\]: absent → \{"Subnet":"f/,
    why: 'a network with IPv6 says which range it has',
  },
  {
    where: /\.message: "invalid character .* → "request body: invalid JSON/,
    why: 'a body that is no JSON is told where the mistake is',
  },
  {
    where: /\.message: ".*loss of quorum" → "attempting to demote the last manager/,
    why: 'the last manager cannot be demoted, and is told so in these words',
  },
  {
    where: /^GET \/tasks \[\]\.Status\.PortStatus\.Ports\[\]: .* → absent/,
    why: 'a published port of a task is listed once, not for IPv4 and IPv6 each',
  },
  {
    where: /^GET \/networks \[\]: \{"Name":"st_\w+",.* → absent/,
    asked: ['409', '410'],
    why: 'networks of a removed stack are gone at once, while its last tasks stop',
  },
  {
    where: /RootRotationInProgress: true → false/,
    why: 'a new root key is in force at once',
  },
  {
    where: /^GET \/system\/df \.(?:Volumes\[\]: .* → absent|Images\[\]\.Repo)/,
    asked: ['526'],
    why: 'members that newer versions of the API have are there for older ones, too',
  },
  {
    where: /^GET \/info \.Swarm\.(?:NodeID: "" → "<id>"|NodeAddr: "<address>" → "")/,
    asked: ['440', '442', '443'],
    why: 'a locked manager knows its id, and takes up its address when it is unlocked',
  },
  {
    where:
      /ManagerStatus\.Leader: true → absent|^POST \/services\/create status: .* does not have a leader|^GET \/(?:services|nodes) status: "500 .* → "200 |^GET \/info \.Swarm\./,
    asked: ['450', '451', '452', '453', '458', '459', '461'],
    why: 'without a majority there is no leader, and every node answers questions from its own copy',
  },
  {
    where: /CAConfig\.ForceRotate: absent → \d/,
    asked: ['462', '463'],
    why: 'a forced cluster keeps its settings, also how often its root key was replaced',
  },
  {
    where:
      /^GET \/nodes \[\]\.(?:Spec\.Role: "manager" → "worker"|Status\.(?:State|Message): .*"unknown\b)/,
    asked: ['463'],
    why: 'the other managers of a forced cluster are workers, and each node says at once whether it is up',
  },
]
