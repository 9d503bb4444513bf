/** The result of looking for an image's signature with one method. */
export type Verdict =
  /** `signer` is for users, for example `cosign key "ci"`. */
  | { readonly kind: 'signed'; readonly signer: string }
  /**
   * Another method may still accept the image. `isInconclusive` is set if a node or registry that
   * may have a signature could not be asked.
   */
  | { readonly kind: 'unsigned'; readonly reason: string; readonly isInconclusive?: true }
  /** The image is refused whatever other methods say, for example because it was revoked. */
  | { readonly kind: 'refused'; readonly reason: string }
