import test from 'ava'
import { parseFilter } from './legacy-filter.ts'
import { ListedTable } from './listed-table.ts'
import { OUTSIDE, type Packet } from './rule-match.ts'

const TO_PORT: Packet = {
  hook: 'input',
  family: 'ipv4',
  inDevice: OUTSIDE,
  protocol: 'tcp',
  port: 8080,
  source: 'client',
}
const QUERY: Packet = {
  ...TO_PORT,
  inDevice: 'sk12345678',
  protocol: 'udp',
  port: 305,
  isRedirected: true,
  source: { address: '10.32.1.2' },
}

/** Whether the first chain blocks the packet. Rules are separated by semicolons. */
function blocks(chains: Record<string, string>, packet = TO_PORT, policy = 'drop'): boolean {
  const listing = Object.entries(chains).map(
    ([name, rules]) => `\tchain ${name} {\n\t\t${rules.replaceAll('; ', '\n\t\t')}\n\t}\n`,
  )
  return new ListedTable(listing.join('')).blocks({ name: 'base', policy }, packet)
}

test('a port is closed if no rule can admit a client to it', (t) => {
  for (const rule of [
    'iifname "lo" counter packets 1 bytes 60 accept',
    'iifname { "sk*", "docker0", "tailscale0" } accept',
    'ct state related,established accept',
    'xt match "conntrack" counter packets 0 bytes 0 accept',
    'ct state vmap { invalid : drop, established : accept }',
    'ct status dnat accept',
    'meta l4proto icmp icmp type echo-request accept',
    'meta l4proto { icmp, ipv6-icmp } accept',
    'icmpv6 type nd-redirect accept',
    'udp dport 8080 accept',
    'tcp dport { 22, 8081-8090 } accept',
    'tcp dport != 8080 accept',
    'ip saddr 198.51.100.2 accept',
    'ip6 saddr fe80::/10 accept',
    'ip daddr 224.0.0.0/4 accept',
    'limit rate 3/minute log prefix "do not accept"',
    'tcp dport 8080 reject with tcp reset; accept',
  ]) {
    t.true(blocks({ base: rule }), rule)
  }
})

test('a port is open if any rule may admit a client to it', (t) => {
  for (const rule of [
    'tcp dport 8080 counter packets 0 bytes 0 accept comment "web"',
    'meta l4proto tcp tcp dport { 80, 8000-8090 } accept',
    'meta l4proto { tcp, udp } th dport 8080 ct state { new, untracked } accept',
    'tcp dport vmap { 22 : drop, 8080 : accept }',
    'tcp dport @open accept',
    'meta l4proto . th dport { tcp . 8080, udp . 53 } accept',
    'meta l4proto . th dport @open accept',
    'ip protocol . th dport vmap { tcp . 8080 : accept }',
    'iifname "eth0" accept',
    'iifname "br-lan" accept',
    'iifname != "eth1" accept',
    'iifname "wg0" tcp dport 8080 accept',
    'ip saddr 198.51.100.2 tcp dport 8080 accept',
    'ip saddr 198.51.100.0/24 accept',
    'meta mark 0x00000001 accept',
    'ip saddr @banned drop; accept',
    'jump unlisted',
  ]) {
    t.false(blocks({ base: rule }), rule)
  }
})

test('a packet comes back from a jump, but not from a goto', (t) => {
  const local = 'fib daddr type local return; drop'
  t.false(blocks({ base: 'jump local; accept', local }))
  t.true(blocks({ base: 'goto local; accept', local }))
  t.false(blocks({ base: 'goto local; drop', local }, TO_PORT, 'accept'))
  t.true(blocks({ base: 'jump zone', zone: 'reject with icmpx admin-prohibited' }, QUERY, 'accept'))
})

test("a container's packet is matched by its device, address and redirection", (t) => {
  for (const rule of ['iifname "sk*"', 'ip saddr 10.0.0.0/8', 'ct status dnat', 'udp dport 305'])
    t.false(blocks({ base: `${rule} accept` }, QUERY), rule)
  for (const rule of ['iifname "sk87654321"', 'ip saddr 192.168.0.0/16', 'udp dport 53'])
    t.true(blocks({ base: `${rule} accept` }, QUERY), rule)
})

test('the rules of iptables-legacy are followed like those of nftables', (t) => {
  const isClosed = (rule: string): boolean => {
    const listing = `-P INPUT DROP\n-N open\n-N empty\n-A INPUT ${rule}\n-A open -j ACCEPT\n`
    const { rules, chains } = parseFilter(listing, 'ipv4')
    return chains.some((chain) => chain.hook === 'input' && rules.blocks(chain, TO_PORT))
  }
  for (const rule of [
    '-i lo -j ACCEPT',
    '-i sk+ -j ACCEPT',
    '-s 198.51.100.2/32 -j ACCEPT',
    '-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT',
    '-p icmp -m icmp --icmp-type 8 -j ACCEPT',
    '-p udp -m udp --dport 8080 -j ACCEPT',
    '-p tcp -m tcp ! --dport 8080 -j ACCEPT',
    '-p tcp -m multiport --dports 22,8081:8090 -j open',
    '-m addrtype --dst-type BROADCAST -j ACCEPT',
    '-m comment --comment "not -j ACCEPT" -j LOG --log-prefix "dropped "',
    '-j empty',
  ]) {
    t.true(isClosed(rule), rule)
  }
  for (const rule of [
    '-p tcp -m tcp --dport 8080 -m comment --comment "the -j DROP test" -j ACCEPT',
    '-p tcp -m multiport --dports 22,8000:8090 -m state --state NEW -j open',
    '-s 192.168.0.0/16 -g open',
    '! -i lo -j ACCEPT',
    '-m set --match-set friends src -j ACCEPT',
  ]) {
    t.false(isClosed(rule), rule)
  }
})
