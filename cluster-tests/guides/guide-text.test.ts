/** Checks the files in the guides without deploying them. */
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import test from 'ava'
import { SKEIN, run } from '../../scripts/daemon-process.ts'
import { defined } from '../../src/base/assert.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import { temporaryDirectory } from '../../src/image/testing/image-fixtures.ts'
import { readGuide, saveFile, type GuideFile } from './guide.ts'

function filesOf(guide: string): GuideFile[] {
  return readGuide(guide).filter((step) => step.type === 'file')
}

test('the stack files of the HTTPS guide merge into one proxy without warnings', async (t) => {
  await using folder = await temporaryDirectory()
  for (const file of filesOf('https.md')) saveFile(folder.path, file)
  const files = ['stack', 'acme'].flatMap((name) => ['-c', join(folder.path, `${name}.yml`)])
  const env = { ACME_EMAIL: 'admin@example.org', DOMAIN: 'example.org' }
  const { code, stdout, stderr } = await run(SKEIN, ['stack', 'config', ...files], { env })
  t.deepEqual({ code, stderr }, { code: 0, stderr: '' })
  t.regex(stdout, /Host\(`blog\.example\.org`\)/)
  t.regex(stdout, /ACME_EMAIL: admin@example\.org[^]*TRAEFIK_PROVIDERS_SWARM_NETWORK: proxy/)
})

testRequiring('actionlint')('actionlint accepts the workflow of the CI guide', (t) => {
  const workflow = filesOf('deploy-from-ci.md').find(({ name }) => name.startsWith('.github/'))
  const input = defined(workflow, 'the workflow').content
  const { status, stdout } = spawnSync('actionlint', ['-'], { input, encoding: 'utf8' })
  t.deepEqual({ status, stdout }, { status: 0, stdout: '' })
})
