/** Declares serial tests that need Debian's packages for amd64, and root to install them. */
import { existsSync } from 'node:fs'
import { firstMissing, testUnless } from '../../../src/base/testing/needs.ts'

const isDebian = process.arch === 'x64' && existsSync('/usr/bin/apt-get')

export const debianTest = testUnless(
  isDebian
    ? firstMissing('root', 'namespaces', 'mounts', 'busybox')
    : { need: 'debian', reason: 'this is not Debian or Ubuntu on amd64' },
).serial
