/** Netlink uses host byte order. This module detects it and reads header fields in it. */
import { endianness } from 'node:os'

/** The `littleEndian` argument for `DataView` methods. */
export const IS_LITTLE_ENDIAN = endianness() === 'LE'

/** Readers for fields in host byte order. */
export const hostOrder = {
  u16: (view: DataView, offset: number): number => view.getUint16(offset, IS_LITTLE_ENDIAN),
  u32: (view: DataView, offset: number): number => view.getUint32(offset, IS_LITTLE_ENDIAN),
  /** Inexact above 2^53. */
  u64: (view: DataView, offset: number): number =>
    Number(view.getBigUint64(offset, IS_LITTLE_ENDIAN)),
  i32: (view: DataView, offset: number): number => view.getInt32(offset, IS_LITTLE_ENDIAN),
}
