// Tests on machines with systemd and sshd, which are too long for CI.
import all from './ava.config.js'

export default { ...all, files: ['cluster-tests/fleet/*.test.ts'], timeout: '1800s' }
