/** Uses the service and task views in Chromium, on a manager (n1) and a worker (n2). */
import test from 'ava'
import type { Locator } from 'playwright-core'
import { api, skeinOk, until, type Daemon } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import {
  DashboardProcess,
  HOSTILE_TEXT,
  HOSTILE_TEXT_SHOWN,
  PHONE,
  TestBrowser,
  type Tab,
} from '../harness/browser.ts'
import { IMAGE, TestSwarm } from '../harness/swarm.ts'

const browserTest = testRequiring('chromium')
const swarm = new TestSwarm(2, 112)
const [manager, worker] = [swarm.node(0), swarm.node(1)]
const resources = new AsyncDisposableStack()
let browser: TestBrowser
let tab: Tab
/** The only task of the service `talk`, which runs on the worker. */
let talk: { readonly path: string; readonly containerId: string }

const TALK = String.raw`
  printf '%s\n\033[31mgrüße\033[0m\n' "$1"; echo oops >&2; head -c 20000 /dev/zero | tr '\0' x; echo
  i=0; while :; do echo "tick $((i += 1))"; [ $i -lt 30 ] || sleep 1; done`

async function create(
  name: string,
  flags: readonly string[],
  ...command: readonly string[]
): Promise<void> {
  const common = ['--detach', '--stop-signal', 'KILL', '--name', name]
  await skeinOk(manager, 'service', 'create', ...common, ...flags, IMAGE, ...command)
}

async function openDashboard(
  daemon: Daemon,
  flags: readonly string[] = [],
  options = {},
): Promise<Tab> {
  return await browser.open(
    resources.use(await DashboardProcess.start(daemon, ...flags)).link,
    options,
  )
}

const button = (name: string, { page } = tab): Locator =>
  page.getByRole('button', { name, exact: true })
const link = (name: string, { page } = tab): Locator =>
  page.getByRole('main').getByRole('link', { name, exact: true })
const untilText = (text: string | RegExp, { page } = tab): Promise<void> =>
  page.getByText(text).first().waitFor()
const row = (text: string | RegExp): Locator => tab.page.getByRole('row').filter({ hasText: text })

async function submit(): Promise<void> {
  await tab.page.locator('dialog [type=submit]').click()
  await tab.page.getByRole('dialog').waitFor({ state: 'detached' })
}

async function openShell(target = tab): Promise<void> {
  await button('Open shell', target).click()
  await target.page.locator('.xterm-rows').getByText('#').waitFor()
}

async function enter(command: string, { page } = tab): Promise<void> {
  await page.keyboard.insertText(command)
  await page.keyboard.press('Enter')
}

/** Returns the numbers of the ticks in the log. */
async function ticks(): Promise<number[]> {
  const text = await tab.page.getByRole('log').innerText()
  return Array.from(text.matchAll(/tick (\d+)/g), ([, number]) => Number(number))
}

test.after.always(() => resources.disposeAsync())

browserTest.serial(
  'the list of services is empty at first, and then follows the swarm',
  async (t) => {
    await resources.use(swarm).start()
    await swarm.form(1)
    await Promise.all([swarm.tolerateSlowStarts(), swarm.loadImage()])
    browser = resources.use(await TestBrowser.launch())
    tab = await openDashboard(manager)
    await tab.goto('/services')
    await untilText('There are no services')
    await Promise.all([
      create('talk', ['--constraint', 'node.role==worker'], 'sh', '-c', TALK, 'sh', HOSTILE_TEXT),
      create('web', ['--env', 'PASSWORD=hunter2', '--update-delay', '1h'], 'sleep', '1000'),
    ])
    await row(/talk.*healthy.*1\/1/).waitFor()
    await row(/web.*healthy.*1\/1/).waitFor()
    t.deepEqual(await tab.findings(), [])
    const [task] = (await api(manager.socket, 'GET', '/tasks?filters={"service":["talk"]}')) as {
      ID: string
      Status: { ContainerStatus: { ContainerID: string } }
    }[]
    talk = {
      path: `/tasks/${task?.ID}`,
      containerId: task?.Status.ContainerStatus.ContainerID ?? '',
    }
  },
)

browserTest.serial('a service shows its usage, and can be scaled', async (t) => {
  await link('web').click()
  await tab.page
    .getByRole('img', { name: /^Memory over time: lowest [1-9]/ })
    .locator('canvas')
    .waitFor()
  await button('Roll back').click()
  await untilText('web has no earlier version')
  t.true(await tab.page.locator('dialog [type=submit]').isDisabled())
  await tab.page.keyboard.press('Escape')
  await button('Scale').click()
  await tab.page.keyboard.type('3')
  await untilText('skein service scale web=3')
  await tab.page.getByRole('spinbutton').fill('-1')
  await untilText('Enter a whole number')
  await tab.page.getByRole('spinbutton').fill('2')
  await untilText('skein service scale web=2')
  t.deepEqual(await tab.findings(), [])
  await submit()
  await row(/web\.2.*running/).waitFor()
  t.deepEqual(await tab.findings(), [])
})

browserTest.serial(
  'a new image shows its rollout and its changes, and can be rolled back',
  async (t) => {
    await skeinOk(manager, 'image', 'tag', IMAGE, 'hello:2')
    await button('Change image').click()
    await tab.page.getByRole('textbox', { name: 'Image' }).fill('hello:2')
    await untilText('skein service update --image hello:2 web')
    t.deepEqual(await tab.findings(), [])
    await submit()
    await untilText('1 of 2 replicas replaced, 1 still on an earlier version')
    await link('Last update').click()
    await row(/Image.*changed.*hello:1.*hello:2/).waitFor()
    t.deepEqual(await tab.findings(), [])
    await button('Roll back').click()
    await row(/Image.*changed.*hello:2.*hello:1/).waitFor()
    t.deepEqual(await tab.findings(), [])
    await submit()
    await row(/Image.*changed.*hello:2.*hello:1/).waitFor()
    const format = '{{.Spec.TaskTemplate.ContainerSpec.Image}}'
    t.regex(await skeinOk(manager, 'service', 'inspect', '--format', format, 'web'), /^hello:1/)
  },
)

browserTest.serial(
  'a changed variable is named, but its value never reaches the browser',
  async (t) => {
    const changes = [
      '--env-add',
      'PASSWORD=hunter3',
      '--label-add',
      `note=${HOSTILE_TEXT}`,
      '--update-delay',
      '0s',
    ]
    await skeinOk(manager, 'service', 'update', '--detach', ...changes, 'web')
    await row(/Environment variable PASSWORD.*changed/).waitFor()
    await row(HOSTILE_TEXT_SHOWN).waitFor()
    await link('Overview').click()
    await link('web.1').click()
    await untilText('hello:1')
    t.notRegex(await tab.received(), /hunter/)
  },
)

browserTest.serial('a restart replaces the tasks, and a removed service says so', async (t) => {
  await link('web').click()
  await button('Restart').click()
  await untilText('skein service update --force web')
  t.deepEqual(await tab.findings(), [])
  await submit()
  await link('Last update').click()
  await row('Restart count').waitFor()
  await skeinOk(manager, 'service', 'rm', 'web')
  await untilText('This service has been removed')
})

browserTest.serial(
  'a pending task is explained, and its history grows until it is removed',
  async (t) => {
    const flags = ['--constraint', 'node.labels.gpu==yes', '--restart-delay', '1h']
    await create('stuck', flags, 'sh', '-c', 'exit 3')
    await tab.goto('/services/stuck')
    await link('stuck.1').click()
    await untilText('0 of 2 nodes can take stuck.1')
    await untilText('skein node update --label-add gpu=yes')
    t.deepEqual(await tab.findings(), [])
    await skeinOk(manager, 'node', 'update', '--label-add', 'gpu=yes', 'n1')
    const history = tab.page.getByRole('region', { name: 'State history' })
    await history.getByText('non-zero exit (3)').waitFor()
    t.regex(await history.innerText(), /created.*pending.*no suitable node.*failed/is)
    await link('Go to the slot’s current task').waitFor()
    await row(/This task.*failed.*n1.*non-zero exit \(3\)/).waitFor()
    await skeinOk(manager, 'service', 'rm', 'stuck')
    await untilText('This task has been removed')
    t.is(await tab.page.getByRole('heading', { level: 1 }).innerText(), 'stuck.1')
    t.deepEqual(await tab.findings(), [])
  },
)

browserTest.serial(
  'a global service cannot be scaled, and a flood from its terminals is bounded',
  async (t) => {
    await create(
      'agent',
      ['--mode', 'global', '--tty', '--constraint', 'node.id==none'],
      'sh',
      '-c',
      'seq 10000; echo done; sleep 1000',
    )
    await tab.goto('/services/agent?tab=logs&filter=done')
    await untilText('No output so far')
    await skeinOk(
      manager,
      'service',
      'update',
      '--detach',
      '--constraint-rm',
      'node.id==none',
      'agent',
    )
    await untilText('of 20002 lines')
    t.regex(await tab.page.getByRole('log').innerText(), /^(\S+\s+agent\.n[12]\s+done\s*){1,2}$/)
    await tab.page.getByRole('searchbox').fill('')
    await untilText('2000 of 20002 lines')
    await button('Scale').click()
    await untilText('agent is global')
    t.true(await tab.page.locator('dialog [type=submit]').isDisabled())
  },
)

browserTest.serial(
  'a shell on another node has colours, follows the window and shows its exit',
  async (t) => {
    await tab.goto(`${talk.path}?tab=shell`)
    await openShell()
    await enter(String.raw`printf '\033[38;2;250;200;100m%s\033[0m\n' sum=$((6 * 7))`)
    await untilText('sum=42')
    const colour = `getComputedStyle([...document.querySelectorAll('.xterm-rows span')]
    .find((span) => span.textContent.startsWith('sum=42'))).color`
    t.is(await tab.page.evaluate(colour), 'rgb(250, 200, 100)')
    t.deepEqual(await tab.findings(), [])
    await enter(
      'before=$(stty size); echo measured $?; while [ "$(stty size)" = "$before" ]; do sleep 0.1; done; echo resized $?',
    )
    await untilText('measured 0')
    await tab.page.setViewportSize({ width: 1100, height: 850 })
    await untilText('resized 0')
    await enter('seq 300000; echo flooded $?')
    await untilText('flooded 0')
    await tab.page.keyboard.press('Shift+Tab')
    t.is(await tab.page.locator(':focus').getAttribute('type'), 'checkbox')
    await tab.page.keyboard.press('Tab')
    await enter('exit 5')
    await untilText('The shell exited with code 5')
    await openShell()
    t.deepEqual(await tab.findings(), [])
  },
)

browserTest.serial(
  'a worker serves the logs and a shell of its own task, which ends with the tab',
  async (t) => {
    const own = await openDashboard(worker, [], { ...PHONE, colorScheme: 'dark' })
    await own.goto('/services/talk?tab=logs')
    await untilText('Only the tasks on this node are included', own)
    await untilText('grüße', own)
    t.deepEqual(await own.findings(), [])
    await link('Explain', own).click()
    await untilText('Open the dashboard on n1', own)
    await own.goto(talk.path)
    await untilText('container started', own)
    t.deepEqual(await own.findings(), [])
    await link('Shell', own).click()
    await openShell(own)
    t.deepEqual(await own.findings(), [])
    await enter('sleep 4321', own)
    await tab.page.locator('.xterm').click()
    await enter('sleep 4321')
    const sleepers = async () =>
      JSON.stringify(await api(worker.socket, 'GET', `/containers/${talk.containerId}/top`)).split(
        'sleep 4321',
      ).length - 1
    await until('both commands', async () => (await sleepers()) === 2)
    await own.page.close()
    await tab.goto('/services')
    await until('the end of both commands', async () => (await sleepers()) === 0)
  },
)

browserTest.serial('an image without a shell is explained', async (t) => {
  await skeinOk(worker, 'exec', talk.containerId, 'rm', '/bin/sh')
  await tab.goto(`${talk.path}?tab=shell`)
  await button('Open shell').click()
  await untilText('This image has no shell')
  await tab.page.getByRole('textbox', { name: 'Command' }).fill('echo "two words"')
  await button('Open shell').click()
  await untilText('The shell exited with code 0')
  await tab.page.locator('.xterm-rows').getByText('two words').waitFor()
  t.deepEqual(await tab.findings(), [])
})

browserTest.serial('the read-only role sees logs, but neither actions nor a shell', async (t) => {
  await using reader = await openDashboard(manager, ['--read-only'])
  await reader.goto('/services/talk?tab=explain')
  await untilText('1 of 1 replica running', reader)
  t.is(await reader.page.getByRole('button', { name: /Scale|image|Restart|Roll/ }).count(), 0)
  t.deepEqual(await reader.findings(), [])
  await reader.goto(`${talk.path}?tab=shell`)
  await untilText('State history', reader)
  t.is(await link('Shell', reader).count(), 0)
  await link('Logs', reader).click()
  await untilText('grüße', reader)
})

browserTest.serial('logs stay text, and pause when the user scrolls up', async (t) => {
  await tab.goto('/services/talk?tab=logs')
  await untilText('tick 30')
  const lines = (await tab.page.locator('.log-text').allTextContents()).filter(
    (line) => !line.startsWith('tick'),
  )
  t.deepEqual(lines.map((line) => line.replace(/x{7000,8192}/, 'x')).toSorted(), [
    HOSTILE_TEXT_SHOWN,
    'grüße',
    'stderr oops',
    'x … truncated',
  ])
  await untilText('talk.1@n2')
  await tab.page.getByRole('log').press('Home')
  await untilText('Paused')
  const paused = await ticks()
  await untilText(/\d+ new/)
  t.deepEqual(await ticks(), paused)
  t.deepEqual(await tab.findings(), [])
  await button('Follow').click()
  await untilText(`tick ${paused.length + 1}`)
  // These events scroll nothing, like real ones whose scrolling a new line cancels.
  const log = tab.page.getByRole('log')
  for (const [type, event] of Object.entries({
    keydown: { key: 'Home' },
    wheel: { deltaY: -50 },
  })) {
    await log.dispatchEvent(type, event)
    await untilText('Paused')
    await button('Follow').click()
    await button('Pause').waitFor()
  }
})

browserTest.serial(
  'logs resume without gaps or duplicates, and name a node that is lost',
  async (t) => {
    await manager.kill('SIGKILL')
    await tab.page.locator('.log-status').getByText('Disconnected').waitFor()
    const { length } = await ticks()
    await manager.start()
    await untilText(`tick ${length + 5}`)
    const numbers = await ticks()
    t.deepEqual(
      numbers,
      numbers.map((_, index) => index + 1),
    )
    await worker.kill('SIGKILL')
    await tab.page
      .locator('.log-line')
      .last()
      .getByText('lines are missing here: node n2')
      .waitFor()
    await link('Overview').click()
    await untilText('node n2 is not included')
    t.deepEqual(await tab.findings(), [])
  },
)
