// One short case a subsystem: what `npm test` runs of these tests. All others are proofs (`runner/extended.ts`).
import all from './ava.config.js'

const names = [
  'clients/docker-cli',
  'membership/leave',
  'membership/single-node',
  'networking/balancer',
  'public-surface/surface',
  'workloads/exec-copy-backup',
]

export default { ...all, files: names.map((name) => `cluster-tests/${name}.test.ts`) }
