// The tests with real daemons that `npm test` runs.
import all from './ava.config.js'

const names = ['clients/docker-cli', 'workloads/main-job']

export default { ...all, files: names.map((name) => `cluster-tests/${name}.test.ts`) }
