// All tests that live next to the sources. `cluster-tests/ava.config.js` has the others.
import { withoutProxies } from './src/base/testing/proxy-variables.ts'
import { countSkips } from './src/base/testing/skip-count.ts'
import { WITHOUT_DOCKER } from './src/base/testing/without-docker.ts'
import { withoutSsh } from './src/base/testing/without-ssh.ts'

export default {
  extensions: ['ts'],
  files: [
    'src/**/*.test.ts',
    'examples/**/*.test.ts',
    'scripts/**/*.test.ts',
    'bench/**/*.test.ts',
    // These replay the recorded answers of Docker and Compose in process, and need no daemon.
    'cluster-tests/docker-answers/recorded.test.ts',
    'cluster-tests/compose-answers/recorded.test.ts',
    'docs.test.ts',
    'tidy.test.ts',
  ],
  require: ['./src/base/testing/seed-properties.ts'],
  // Each file runs in its own process, so they share a compile cache.
  environmentVariables: {
    ...countSkips(),
    ...withoutProxies(),
    ...withoutSsh(),
    ...WITHOUT_DOCKER,
    NODE_COMPILE_CACHE: `${import.meta.dirname}/node_modules/.cache/compiled`,
  },
  // Idle timeout. It is longer than the time that a test may wait in `base/testing/until.ts`.
  timeout: '600s',
  // Tuned for two cores: the tests spend a third of their time waiting.
  concurrency: 3,
  workerThreads: false,
}
