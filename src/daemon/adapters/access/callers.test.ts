/** Who may do what over the API's socket; each caller is a process with users and groups of its own. */
import { execFile } from 'node:child_process'
import { chmod, chown, mkdtemp, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import plainTest from 'ava'
import type { ExecutionContext } from 'ava'
import { replyFor } from '../../../api/access/reader-view.ts'
import { json } from '../../../api/http/reply.ts'
import { createApiServer } from '../../../api/server.ts'
import { send } from '../../../api/testing/client.ts'
import { manager } from '../../../api/testing/manager-steps.ts'
import { firstMissing, testUnless } from '../../../base/testing/needs.ts'
import { loadNative } from '../../../host/addon.ts'
import { callersOf, openToGroups } from './callers.ts'

const native = loadNative()
const addonLack = native.type === 'absent' ? { need: 'addon', reason: native.reason } : undefined
const rootTest = testUnless(firstMissing('root') ?? addonLack)

const [SKEIN, READERS, OLD, ANN] = [12_001, 12_002, 12_003, 12_010]
const MARKER = 'correct-horse'

/** Asks as a user with these groups; gives status and body. */
const ASK = `
const [socketPath, method, path, body] = process.argv.slice(1)
require('http').request({ socketPath, method, path }, async (answer) => {
  process.stdout.write(answer.statusCode + ' ')
  for await (const chunk of answer) process.stdout.write(chunk)
}).end(body)`

interface Scene {
  readonly socketPath: string
  readonly as: (
    groups: readonly number[],
    method: string,
    path: string,
    body?: object,
  ) => Promise<string>
}

/** A manager with a service that has a secret; the machine's groups are those above. */
async function scene(t: ExecutionContext): Promise<Scene> {
  const fixture = await manager()
  const directory = await mkdtemp(join(tmpdir(), 'skein-callers-'))
  const files = { passwd: join(directory, 'passwd'), group: join(directory, 'group') }
  await writeFile(files.passwd, `ann:x:${ANN}:${ANN}::/:/bin/sh\n`)
  await writeFile(files.group, `skein:x:${SKEIN}:\nskein-readers:x:${READERS}:\n`)
  await chmod(directory, 0o755)
  const socketPath = join(directory, 'skein.sock')
  const callers = callersOf(native, socketPath, files)
  const server = await createApiServer({ ...fixture.components, callers }, { socketPath })
  t.teardown(async () => {
    await server.close()
    await fixture.close()
    await rm(directory, { recursive: true })
  })
  t.is((await stat(socketPath)).mode & 0o777, 0o660)
  await openToGroups(socketPath, files)
  t.is((await stat(socketPath)).mode & 0o777, 0o666)
  const ContainerSpec = { Image: 'web:1', Env: [`PASSWORD=${MARKER}`, 'PLAIN'] }
  const body = { Name: 'web', TaskTemplate: { ContainerSpec } }
  const made = await send(socketPath, { method: 'POST', path: '/services/create', body })
  t.is(made.status, 201, made.text)
  return {
    socketPath,
    async as(groups, method, path, asked) {
      const identity = [`--reuid=${ANN}`, `--regid=${ANN}`, `--groups=${[ANN, ...groups].join()}`]
      const words = [process.execPath, '-e', ASK, socketPath, method, path]
      if (asked !== undefined) words.push(JSON.stringify(asked))
      const { stdout } = await promisify(execFile)('setpriv', [...identity, ...words])
      return stdout
    },
  }
}

const network = { Name: 'back' }

plainTest(
  'readers see how the layers of an image were made without the values of variables',
  (t) => {
    const body = [{ CreatedBy: `ENV PASSWORD=${MARKER}` }, { CreatedBy: 'COPY app /' }]
    t.deepEqual(
      replyFor({ user: 'ann', access: 'read' }, json(body)),
      json([{ CreatedBy: 'ENV PASSWORD=******' }, { CreatedBy: 'COPY app /' }]),
    )
  },
)

rootTest('members of skein-readers look, and see neither secrets nor variables', async (t) => {
  const { as, socketPath } = await scene(t)
  for (const path of ['/services/web', '/services', '/tasks']) {
    const whole = await send(socketPath, { path })
    t.true(whole.text.includes(MARKER), `root sees it in ${path}`)
    const seen = await as([READERS], 'GET', path)
    t.regex(seen, /^200 .*"PASSWORD=\*\*\*\*\*\*","PLAIN"/)
    t.false(seen.includes(MARKER))
  }
  const swarm = await as([READERS], 'GET', '/swarm')
  t.regex(swarm, /"JoinTokens":{"Worker":"\*\*\*\*\*\*","Manager":"\*\*\*\*\*\*"}/)
  t.false(/SWMTKN/.test(swarm))
  t.regex(await as([READERS], 'GET', '/images/get?names=web:1'), /^403 /, 'files may be secrets')
  const refused = await as([READERS], 'POST', '/networks/create', network)
  t.regex(refused, /^403 .*ann has read-only access: changes require root or the group skein /)
  t.regex(refused, /usermod --append --groups skein ann/)
})

rootTest('members of skein change, and so does the group that the socket belongs to', async (t) => {
  const { as, socketPath } = await scene(t)
  t.regex(await as([SKEIN], 'POST', '/networks/create', network), /^201 /)
  t.true((await as([SKEIN], 'GET', '/services/web')).includes(MARKER))
  const other = { Name: 'front' }
  t.regex(await as([OLD], 'POST', '/networks/create', other), /^403 /)
  await chown(socketPath, 0, OLD)
  t.regex(await as([OLD], 'POST', '/networks/create', other), /^201 /)
})

rootTest('strangers are told which group it takes, whatever they ask', async (t) => {
  const { as } = await scene(t)
  const message =
    /^403 .*user ann may not use this node: changes require the group skein, reading requires skein-readers/
  for (const path of ['/info', '/_ping', '/events', '/nonsense']) {
    t.regex(await as([], 'GET', path), message)
  }
  t.regex(await as([], 'POST', '/networks/create', network), message)
})

rootTest('where nobody made the groups, the socket stays as it was', async (t) => {
  const { socketPath } = await scene(t)
  const none = join(dirname(socketPath), 'none')
  await openToGroups(socketPath, { passwd: none, group: none })
  t.is((await stat(socketPath)).mode & 0o777, 0o660)
})
