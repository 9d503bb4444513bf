// Tests beside the sources. `cluster-tests/` has its own.
import { countSkips } from './src/base/testing/skip-count.ts'

export default {
  extensions: ['ts'],
  files: [
    'src/**/*.test.ts',
    'examples/**/*.test.ts',
    'scripts/**/*.test.ts',
    // This one replays Docker's recorded responses in process and needs no daemon.
    'cluster-tests/docker-answers/recorded.test.ts',
    'docs.test.ts',
    'tidy.test.ts',
  ],
  require: ['./src/base/testing/seed-properties.ts'],
  // Each file is a process: what one has compiled, the others need not compile again.
  environmentVariables: { ...countSkips(), NODE_COMPILE_CACHE: 'node_modules/.cache/compiled' },
  // Of silence: more than one test may wait for what must happen (`base/testing/until.ts`).
  timeout: '600s',
  // On two processors, since a third of the time is waiting.
  concurrency: 3,
  workerThreads: false,
}
