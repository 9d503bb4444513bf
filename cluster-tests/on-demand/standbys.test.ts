/** The faults that must not cause a takeover, and the operator's commands, without a quorum. */
import { skein, skeinOk, until } from '../../scripts/daemon-process.ts'
import { testRequiring } from '../../src/base/testing/needs.ts'
import {
  containersDuring,
  createJournal,
  readJournal,
  standbyOf,
  untilAdopted,
  untilPaired,
} from '../harness/pairs.ts'
import { SITE_NEEDS, Site } from '../harness/site.ts'

const siteTest = testRequiring(...SITE_NEEDS).serial

siteTest('neither a daemon restart nor the standby’s own cable causes a takeover', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'manager' })
  const { primary, standby, container } = await createJournal(site)
  const survives = async (fault: string, action: () => unknown): Promise<void> => {
    t.deepEqual(await containersDuring(site, 'journal', action), [container], fault)
  }

  await survives('the daemon stops', () => primary.daemon.kill('SIGTERM'))
  await survives('the daemon starts', () => primary.daemon.start())
  await untilPaired(site, 'journal')

  await survives('the cable is pulled', () => standby.setCable('down'))
  t.like(await standbyOf(standby, 'journal'), { State: 'not ready' })
  await survives('the cable is plugged in', () => standby.setCable('up'))
  t.deepEqual((await untilAdopted(site, 'journal')).container, container)
  t.deepEqual(await readJournal(site, standby), [primary.name])
})

siteTest('root holds, releases and takes over a task while the uplink is down', async (t) => {
  await using site = await Site.formed({ size: 2, role: 'worker' })
  const { primary, standby } = await createJournal(site)
  site.setUplink('down')

  await skeinOk(primary.daemon, 'task', 'hold', 'journal')
  t.deepEqual(await containersDuring(site, 'journal', () => primary.daemon.restart()), [])
  t.regex((await skein(primary.daemon, 'status')).stdout, /skein task release/)
  await skeinOk(primary.daemon, 'task', 'release', 'journal')
  t.deepEqual(await readJournal(site, primary), [primary.name, primary.name])

  await skeinOk(standby.daemon, 'task', 'take-over', 'journal')
  const running = await site.onlyContainer('journal', standby)
  t.deepEqual(await readJournal(site, primary), [primary.name, primary.name, standby.name])

  site.setUplink('up')
  t.deepEqual((await untilAdopted(site, 'journal')).container, running)
  await until('a status without problems', () => site.ok('status', '--check'))
})
