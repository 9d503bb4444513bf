/**
 * The test files that are retried once after a failure. They depend on real sockets or processes,
 * so a busy machine can change the order of their events. Any other file must pass the first time.
 */
import { matchesGlob } from 'node:path'

/** Unit tests, relative to `src/` and without `.test.ts`. */
const UNIT_TESTS = [
  // Containers and other child processes.
  'agent/adoption',
  'agent/health/health-monitor',
  'agent/health/health',
  'agent/partition/partition-contracts',
  'containers/standalone/standalone-containers',
  'runtime/oci/containers',
  'runtime/process/process',
  'api/docker-cli',
  'api/containers/exec',
  'api/http/socket',
  'cli/service-commands',
  'containers/container-operations',
  'daemon/adapters/network/drain',
  'host/keeper/keeper',
  'host/keeper/deadlines',
  'containers/volume-archives',
  'raft/transport/group',
  // TCP and UDP on the loopback interface.
  'cluster/links/outage-notices',
  'cluster/roles/quorum-commands',
  'cluster/swarm',
  'mesh/transport/host',
  'mesh/join/join',
  'mesh/links/liveness',
  'mesh/mesh',
  'mesh/raft/raft-over-mesh',
  'mesh/raft/raft-transport',
  'mesh/raft/site-relay',
  'mesh/streams/stream',
  'mesh/tunnel/routes',
  'mesh/tunnel/tunnel',
  'mesh/tunnel/tunnel-wire',
  'network/dns/dns',
  'network/network',
  'network/remote-dial',
  'network/userspace/tcp-connection',
  'network/userspace/userspace',
  'containers/container-relay',
  'daemon/adapters/network/link-loss',
  'logs/logs',
  'daemon/adapters/image/mesh-image-peers',
  'daemon/adapters/network/peer-links',
  'raft/transport/tcp-transport',
  // Sockets in network namespaces.
  'network/local/local-networks',
  'network/netlink/socket',
  'network/nftables/flows',
  'network/nftables/kernel',
  'network/nftables/kernel-picks',
  'network/plane/encrypted',
  'network/plane/guest',
  'network/plane/firewall/host-firewall',
  'network/plane/ipv6',
  'network/plane/one-port',
  'network/plane/plane',
  'network/plane/firewall/port-guard',
  'daemon/adapters/network/open-ports',
]

/** Paths and patterns, relative to the project root. */
export const RETRIED_FILES: readonly string[] = [
  ...UNIT_TESTS.map((name) => `src/${name}.test.ts`),
  'examples/replicated-map/main.test.ts',
  'cluster-tests/durability/raft-crash/raft-crash.test.ts',
  // These start real daemons or guest kernels.
  'cluster-tests/!(churn|harness|docker-answers)/*.test.ts',
  'cluster-tests/docker-answers/docker-answers.test.ts',
]

/** Whether this file is retried after a failure. */
export function isRetried(file: string): boolean {
  return RETRIED_FILES.some((pattern) => matchesGlob(file, pattern))
}
