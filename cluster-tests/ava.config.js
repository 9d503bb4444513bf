// The cluster tests. They start real containers and daemons on fixed addresses, so one file runs at
// a time. `runner/file-sets.ts` divides them into suites.
import { withoutProxies } from '../src/base/testing/proxy-variables.ts'
import { countSkips } from '../src/base/testing/skip-count.ts'
import { WITHOUT_DOCKER } from '../src/base/testing/without-docker.ts'
import { withoutSsh } from '../src/base/testing/without-ssh.ts'

export default {
  extensions: ['ts'],
  files: ['cluster-tests/**/*.test.ts'],
  environmentVariables: {
    ...countSkips(),
    ...withoutProxies(),
    ...withoutSsh(),
    ...WITHOUT_DOCKER,
  },
  // This idle timeout is enough for the slowest file. Each suite has a shorter one.
  timeout: '60m',
  concurrency: 1,
  serial: true,
  workerThreads: false,
}
