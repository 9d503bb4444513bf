import { firstMissing, testUnless } from '../../src/base/testing/needs.ts'
import { loadNative } from '../../src/host/addon.ts'
import { findTool } from '../../src/host/find-tool.ts'
import { findMissingContainerSupport } from '../../src/runtime/testing/executors.ts'

const load = loadNative()

/** Declares a test that needs separate hosts which can enforce leases. */
export const leaseTest = testUnless(
  firstMissing('namespaces', 'busybox') ??
    (load.type === 'absent' ? { need: 'addon', reason: load.reason } : undefined) ??
    (findTool('conmon') === undefined ? { need: 'conmon', reason: 'not installed' } : undefined) ??
    (await findMissingContainerSupport()),
).serial
