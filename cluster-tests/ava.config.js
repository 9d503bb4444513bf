// Real daemons on fixed addresses and real containers: one file at a time.
import { countSkips } from '../src/base/testing/skip-count.ts'

export default {
  extensions: ['ts'],
  files: [
    'cluster-tests/**/*.test.ts',
    '!cluster-tests/on-demand/**',
    // This one runs with the unit tests.
    '!cluster-tests/docker-answers/recorded.test.ts',
  ],
  environmentVariables: countSkips(),
  // Of silence: some cases wait for minutes, on a busy machine.
  timeout: '300s',
  concurrency: 1,
  serial: true,
  workerThreads: false,
}
