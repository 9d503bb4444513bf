/** Runs the executors' conformance suites with every task in a user namespace. */
import test from 'ava'
import { testUnless } from '../../src/base/testing/needs.ts'
import { RUNTIME_CANDIDATES, candidateLabel } from '../../src/runtime/oci/probe.ts'
import { executorConformance } from '../../src/runtime/testing/executor-conformance.ts'
import { operationsConformance } from '../../src/runtime/testing/operations-conformance.ts'
import { openRemappedFixture } from '../../src/runtime/testing/remapped-fixture.ts'
import { subpathConformance } from '../../src/runtime/testing/subpath-conformance.ts'

const opened = await Promise.all(
  RUNTIME_CANDIDATES.map(async (candidate) => ({
    name: candidateLabel(candidate),
    remapped: await openRemappedFixture([candidate]),
  })),
)

test.after.always(() => Promise.all(opened.map(({ remapped }) => remapped[Symbol.asyncDispose]())))

for (const { name, remapped } of opened) {
  for (const suite of [executorConformance, operationsConformance, subpathConformance]) {
    suite(testUnless(remapped.missing).serial, name, remapped.fixture)
  }
}
