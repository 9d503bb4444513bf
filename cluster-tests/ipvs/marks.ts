/** Chooses how to mark packets in a guest: with nftables, or with iptables in User Mode Linux. */
import { NftMarks } from '../../src/network/ipvs/nft-marks.ts'
import type { PacketMarks } from '../../src/network/ipvs/packet-marks.ts'
import type { Native } from '../../src/host/addon.ts'
import { IptablesMarks } from './iptables-marks.ts'

/** Opens the packet marker for a namespace in this guest. */
export async function openMarks(native: Native, netns: string): Promise<PacketMarks> {
  if (process.env['SKEIN_GUEST_TIER'] === 'uml') return new IptablesMarks(netns)
  return NftMarks.open(native, { table: 'skein_test_lb', netns })
}
