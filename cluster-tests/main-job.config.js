// The test with real daemons that `npm test` runs.
import all from './ava.config.js'

export default { ...all, files: ['cluster-tests/workloads/main-job.test.ts'] }
