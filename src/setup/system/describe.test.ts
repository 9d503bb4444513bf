import test from 'ava'
import { hostAddresses } from './describe.ts'

test('host addresses are the externally usable ones, sorted and without duplicates', (t) => {
  const entry = (address: string, internal = false) => {
    const family = address.includes(':') ? ('IPv6' as const) : ('IPv4' as const)
    const rest = { netmask: '', mac: '', internal, cidr: null }
    return family === 'IPv6'
      ? { address, family, scopeid: 0, ...rest }
      : { address, family, ...rest }
  }
  const found = hostAddresses({
    lo: [entry('127.0.0.1', true), entry('::1', true)],
    eth0: [entry('192.0.2.7'), entry('2001:db8::7'), entry('fe80::7')],
    eth1: [entry('192.0.2.7'), entry('169.254.3.4')],
    docker0: [entry('172.17.0.1')],
    'br-0123456789ab': [entry('172.18.0.1')],
    'br-lan': [entry('192.168.1.1'), entry('fe80::1')],
    sk12345678: [entry('10.32.1.1')],
    sv12345678: [entry('10.32.1.0')],
  })
  t.deepEqual(found, ['192.0.2.7', '192.168.1.1', '2001:db8::7'])
})
