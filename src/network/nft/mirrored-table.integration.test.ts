/** Tests changing, repairing and adopting tables with static rules in this machine's kernel. */
import { kernelTest, openSocketIn } from '../netlink/testing/sandbox.ts'
import { MirroredTable } from './mirrored-table.ts'
import type { SetType } from './set-element.ts'
import { buildTypedRules } from './table-rules.ts'

const SETS = {
  ranges: { key: ['address'], isInterval: true },
  members: { key: ['mark', 'address'] },
  marks: { key: ['inet_proto', 'inet_service'], data: 'mark' },
} as const satisfies Readonly<Record<string, SetType>>

const CHAINS = `  chain filter {
    type filter hook input priority filter; policy accept;
    ip saddr @ranges drop
    meta mark . ip saddr @members accept
  }`

const TABLE = { family: 'ipv4', name: 'skein_test' } as const
const rulesWith = (chains = CHAINS) =>
  buildTypedRules(TABLE, { sets: SETS, chains, addressType: 'ipv4_addr' })

const range = (text: string) => ({ key: [text] })
const member = (last: number) => ({ key: ['7', `10.0.0.${last}`] })
const memberUpdate = (last: number, isDesired: boolean) =>
  ({ set: 'members', element: member(last), isDesired }) as const

kernelTest(
  'a table follows the desired state, and external changes are repaired',
  async (t, sandbox) => {
    await using socket = await openSocketIn(sandbox, 'netfilter')
    const { netns, run } = sandbox
    const list = (): string => run('nft -s list table ip skein_test')
    const table = new MirroredTable({ socket, netns }, rulesWith())
    const fullSets = { ranges: [range('10.1.0.0-10.1.0.255')], members: [member(1), member(2)] }
    t.is(await table.change({ fullSets }), 1)
    t.is(await table.change({ fullSets }), 0)
    await table.change({
      updates: [memberUpdate(1, false), memberUpdate(2, true), memberUpdate(3, true)],
    })
    t.regex(list(), /0x00000007 \. 10\.0\.0\.2/)
    t.regex(list(), /0x00000007 \. 10\.0\.0\.3/)
    t.notRegex(list(), /10\.0\.0\.1\b/)
    await table.change({ fullSets: { ranges: [range('10.1.0.0-10.1.1.255')] } })
    t.regex(list(), /10\.1\.0\.0\/23/)
    const marks = (value: string) => [{ key: ['tcp', '80'], data: value }]
    await table.change({ fullSets: { marks: marks('1') } })
    await table.change({ fullSets: { marks: marks('2') } })
    t.regex(list(), /tcp \. 80 : 0x00000002/)
    t.is(await table.check(), 0)

    const before = list()
    const tamperCommands = [
      `nft 'delete element ip skein_test sk_members { 7 . 10.0.0.2 }'`,
      `nft 'add element ip skein_test sk_members { 7 . 10.0.0.9 }'`,
      'nft flush set ip skein_test sk_ranges',
      'nft flush chain ip skein_test sk_filter',
      'nft add rule ip skein_test sk_filter drop',
      'nft delete table ip skein_test',
    ]
    for (const command of tamperCommands) {
      run(command)
      t.true((await table.check()) > 0, command)
      t.deepEqual(sortedLines(list()), sortedLines(before), command)
    }
    // After an unnoticed external change, the next write fails, so the table is read again.
    run('nft flush set ip skein_test sk_members')
    await table.change({ updates: [memberUpdate(2, false)] })
    t.is(await table.check(), 0)
    t.true(await table.remove())
    t.false(await table.remove())
  },
)

kernelTest('a new daemon adopts matching rules and replaces different ones', async (t, sandbox) => {
  await using socket = await openSocketIn(sandbox, 'netfilter')
  const target = { socket, netns: sandbox.netns }
  const list = (): string => sandbox.run('nft -a list table ip skein_test')
  const fullSets = { members: [member(1)] }
  await new MirroredTable(target, rulesWith()).change({ fullSets })
  const before = list()
  const restarted = new MirroredTable(target, rulesWith())
  await restarted.ensure()
  t.is(await restarted.change({ fullSets }), 0)
  t.is(list(), before)
  const newer = new MirroredTable(target, rulesWith(CHAINS.replace('drop', 'accept')))
  await newer.ensure()
  t.is(list(), before, "the older daemon's table stays in force")
  await newer.change({ fullSets: { members: [member(2)] } })
  t.notRegex(list(), /drop|10\.0\.0\.1\b/)
  t.regex(list(), /10\.0\.0\.2/)
})

/** Splits a listing into sorted lines, because elements are unordered. */
function sortedLines(text: string): string[] {
  return text
    .split(/[\n,]/)
    .map((line) => line.replace(/.*\{|\}/, '').trim())
    .toSorted()
}
