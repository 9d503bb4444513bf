// Daemon tests that are too long for CI: `on-demand/`, and every file that contains a tagged test.
import { globSync, readFileSync } from 'node:fs'
import all from './ava.config.js'

/** CI skips any test whose title contains this tag. */
export const LONG_TAG = ' (long)'

const tagged = globSync('cluster-tests/**/*.test.ts').filter((file) =>
  readFileSync(file, 'utf8').includes(LONG_TAG),
)

export default { ...all, files: ['cluster-tests/on-demand/*.test.ts', ...tagged], timeout: '900s' }
