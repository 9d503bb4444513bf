/** The mesh methods of `copies/`. They are defined here so that an idle node does not load it. */
export const COPY_METHODS = { session: 'volume.copy', pack: 'volume.pack' } as const
