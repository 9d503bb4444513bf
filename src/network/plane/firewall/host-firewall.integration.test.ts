/**
 * Tests the detection of host firewalls against this machine's kernel, in temporary namespaces.
 * Requires root, the built addon and nft, and reports any that are missing.
 */
import { at } from '../../../base/assert.ts'
import { NetlinkSocket } from '../../netlink/socket.ts'
import { kernelTest } from '../../netlink/testing/sandbox.ts'
import { findHostFirewallProblems } from './host-firewall.ts'
import { kernelNames } from '../../../host/kernel-names.ts'
import { Overlay } from '../testing/overlay.ts'

/** Returns a command that creates a table like Docker's or ufw's, with the given rules. */
function table(hook: 'forward' | 'input', rules = '', family = 'ip'): string {
  const head = `type filter hook ${hook} priority 0; policy drop;`
  return `nft 'table ${family} filter { chain HOST { ${head} ${rules}; }; chain other { accept; }; }'`
}

kernelTest('a firewall that drops by default is reported with a remedy', async (t, sandbox) => {
  const { native, netns, run } = sandbox
  await using socket = await NetlinkSocket.open(native, { protocol: 'netfilter', netns })
  const problems = (
    fields: { bridge?: string; hasIpv6?: boolean } = {},
  ): Promise<readonly string[]> =>
    findHostFirewallProblems(socket, { netns, hasIpv6: false, ...fields })
  t.deepEqual(await problems(), [])
  run(table('forward'))
  const [forward = '', ...more] = await problems()
  t.regex(forward, /^chain HOST of the host's table ip filter drops by default: .*published ports/)
  t.regex(forward, /accept forwarded traffic from and to sk\* and sv\*$/)
  t.deepEqual(more, [])
  run('nft delete table ip filter')
  run(table('input', 'tcp dport 22 accept', 'inet'))
  t.regex(
    (await problems()).join(),
    /table inet filter drops by default: containers cannot resolve names/,
  )
  run('nft delete table inet filter')
  run(table('forward', '', 'ip6'))
  t.deepEqual(await problems(), [], 'IPv6 tables are ignored while the plane does not use IPv6')
  t.is((await problems({ hasIpv6: true })).length, 1)
  run('nft delete table ip6 filter')
  run(`nft 'table ip nat { chain pre { type nat hook prerouting priority -100; policy drop; }; }'`)
  t.deepEqual(await problems(), [], 'other hooks are ignored')
  run('nft delete table ip nat')

  const firewalld = (last: string): string => `nft 'table inet firewalld {
      chain filter_INPUT {
        type filter hook input priority filter + 10; policy accept;
        ct state { established, related } accept
        iifname "lo" accept
        ${last}
      }
      chain filter_FORWARD { type filter hook forward priority filter + 10; policy accept; }
    }'`
  run(firewalld('reject with icmpx admin-prohibited'))
  t.regex(
    (await problems()).join(),
    /^chain filter_INPUT of the host's table inet firewalld blocks/,
  )
  run('nft delete table inet firewalld')
  run(firewalld('tcp dport 23 reject'))
  t.deepEqual(await problems(), [], 'a chain that only blocks some packets is fine')
  run('nft delete table inet firewalld')

  run(table('forward', 'iifname "sk*" accept; oifname "sk*" accept'))
  t.deepEqual(
    await problems({ bridge: 'sk12345678' }),
    [],
    'a table that names our devices is fine',
  )
  run('nft delete table ip filter')
  run(table('forward', 'oifname "sk12345678" accept'))
  t.deepEqual(await problems({ bridge: 'sk12345678' }), [])
  t.is(
    (await problems({ bridge: 'sk87654321' })).length,
    1,
    "a rule for another node's bridge does not count",
  )
})

kernelTest(
  'the data plane reports a blocking host firewall until it is fixed',
  async (t, sandbox) => {
    await using overlay = await Overlay.create(sandbox, 1)
    const node = at(overlay.nodes, 0)
    const applyAndGetProblems = async (): Promise<readonly string[]> => {
      node.plane.forget()
      return at(await overlay.apply(), 0).problems
    }
    t.deepEqual(await applyAndGetProblems(), [])
    overlay.run(node.netns, table('forward'))
    t.regex((await applyAndGetProblems()).join(), /^chain HOST of the host's table ip filter/)
    const { bridge } = kernelNames(node.id)
    overlay.run(node.netns, `nft add rule ip filter HOST oifname ${bridge} accept`)
    t.deepEqual(await applyAndGetProblems(), [])
  },
)
