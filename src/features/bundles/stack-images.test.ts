import test from 'ava'
import { checkPlatforms } from './stack-images.ts'
import type { NodeJson } from '../../api/nodes/node-json.ts'

const NODES = Object.entries({ till: 'x86_64', pi: 'aarch64' }).map(([Hostname, Architecture]) => {
  return { Description: { Hostname, Platform: { OS: 'linux', Architecture } } } as NodeJson
})

function check(...platforms: string[]): ReturnType<typeof checkPlatforms> {
  return checkPlatforms({ images: [{ reference: 'web:1', digest: 'sha256:0', platforms }] }, NODES)
}

test('the nodes of a mixed site that cannot run an image are named', (t) => {
  t.deepEqual(check('linux/amd64', 'linux/arm64/v8'), { problems: [], warnings: [] })
  t.deepEqual(check('wasip1/wasm'), { problems: [], warnings: [] })
  const { problems, warnings } = check('linux/amd64')
  t.deepEqual(problems, [])
  t.regex(warnings.join(), /will not run on pi\. .* --platform linux\/amd64,linux\/arm64/)
  t.regex(check('linux/s390x').problems.join(), /no node can run/)
})
