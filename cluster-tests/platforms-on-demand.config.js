// The tests on other systems that are too long for CI.
import platforms from './platforms.config.js'

export default {
  ...platforms,
  files: ['cluster-tests/platforms/on-demand/*.test.ts'],
  timeout: '3600s',
  concurrency: 1,
}
