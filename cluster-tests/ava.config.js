// These tests start real containers and daemons on fixed addresses, so one file runs at a time.
import { withoutProxies } from '../src/base/testing/proxy-variables.ts'
import { countSkips } from '../src/base/testing/skip-count.ts'
import { WITHOUT_DOCKER } from '../src/base/testing/without-docker.ts'
import { withoutSsh } from '../src/base/testing/without-ssh.ts'

export default {
  extensions: ['ts'],
  files: [
    'cluster-tests/**/*.test.ts',
    '!cluster-tests/on-demand/**',
    // This file runs with the unit tests.
    '!cluster-tests/docker-answers/recorded.test.ts',
  ],
  environmentVariables: {
    ...countSkips(),
    ...withoutProxies(),
    ...withoutSsh(),
    ...WITHOUT_DOCKER,
  },
  // This is an idle timeout. On a busy machine some tests wait for minutes.
  timeout: '300s',
  concurrency: 1,
  serial: true,
  workerThreads: false,
}
