// Runs that are too long for CI: `npm run test:on-demand`.
import all from './ava.config.js'

export default { ...all, files: ['cluster-tests/on-demand/*.test.ts'], timeout: '900s' }
