import all from '../../ava.config.js'

export default { ...all, files: ['cluster-tests/install/mac/client-tests.ts'], timeout: '900s' }
