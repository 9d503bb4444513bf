// One short case a subsystem: what `npm test` runs of these tests. All others are proofs (`proofs.ts`).
import all from './ava.config.js'

const names = ['balancer', 'docker-cli', 'exec-copy-backup', 'leave', 'lonely-node']

export default { ...all, files: names.map((name) => `cluster-tests/${name}.test.ts`) }
