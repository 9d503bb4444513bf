// The cluster tests that `npm run test:integration` runs: one short file per subsystem. The rest are
// extended tests (see `runner/extended.ts`).
import all from './ava.config.js'

const names = [
  'clients/docker-cli',
  'limits/idle-modules',
  'membership/leave',
  'membership/single-node',
  'networking/balancer',
  'public-surface/surface',
  'public-surface/values/values',
  'workloads/exec-copy-backup',
]

export default { ...all, files: names.map((name) => `cluster-tests/${name}.test.ts`) }
