// Tests on other systems than this machine's, which CI runs. See docs/internals/test-machines.md.
import all from './ava.config.js'

export default {
  ...all,
  files: ['cluster-tests/platforms/*.test.ts'],
  // A first run downloads Debian before its first test ends.
  timeout: '1800s',
  // Each file has its own guest or namespaces.
  serial: false,
  concurrency: 2,
}
