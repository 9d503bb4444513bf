/** Runs the executors' conformance suites with every task in a user namespace. */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import { testUnless } from '../../src/base/testing/needs.ts'
import { RUNTIME_CANDIDATES, candidateLabel } from '../../src/runtime/oci/probe.ts'
import { capabilityConformance } from '../../src/runtime/testing/capability-conformance.ts'
import { executorConformance } from '../../src/runtime/testing/executor-conformance.ts'
import { COMPONENTS } from '../../src/runtime/testing/executors.ts'
import { operationsConformance } from '../../src/runtime/testing/operations-conformance.ts'
import type { ExecutorFixture } from '../../src/runtime/testing/executor-conformance.ts'
import { outputConformance } from '../../src/runtime/testing/output-conformance.ts'
import { openRemappedFixture } from '../../src/runtime/testing/remapped-fixture.ts'
import { subpathConformance } from '../../src/runtime/testing/subpath-conformance.ts'
import { TEST_MODULE } from '../../src/runtime/testing/wasm-module.ts'
import { openWasmRuntime } from '../../src/runtime/wasm/wasm-runtime.ts'

const SUITES = [
  executorConformance,
  operationsConformance,
  subpathConformance,
  capabilityConformance,
]

const opened = await Promise.all(
  RUNTIME_CANDIDATES.map(async (candidate) => ({
    name: candidateLabel(candidate),
    remapped: await openRemappedFixture([candidate]),
  })),
)

const host = await openRemappedFixture()
if (host.missing === undefined) await writeFile(join(host.plain().rootfs, 'app.wasm'), TEST_MODULE)

test.after.always(() => host[Symbol.asyncDispose]())
test.after.always(() => Promise.all(opened.map(({ remapped }) => remapped[Symbol.asyncDispose]())))

for (const { name, remapped } of opened) {
  for (const suite of SUITES) {
    suite(testUnless(remapped.missing).serial, name, remapped.fixture)
  }
}

function wasmFixture(): ExecutorFixture {
  const { executor: builtin, dataDirectory, rootfs } = host.fixture()
  const { executor } = openWasmRuntime({ builtin, dataDirectory, clock: COMPONENTS.clock })
  const commandFor: ExecutorFixture['commandFor'] = (program) => [
    '/app.wasm',
    ...program.flat().map(String),
  ]
  return { executor, dataDirectory, rootfs, commandFor }
}

const wasmTest = testUnless(host.missing).serial
executorConformance(wasmTest, 'wasm', wasmFixture, ['exec', 'signal handlers'])
outputConformance(wasmTest, 'wasm', wasmFixture, ['exec', 'signal handlers'])
subpathConformance(wasmTest, 'wasm', wasmFixture)
capabilityConformance(wasmTest, 'wasm', wasmFixture)
