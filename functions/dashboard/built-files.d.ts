/** The type of the module that `npm run dashboard` writes. With this file, type checks also work before the first build. */
export const DASHBOARD_FILES: Readonly<
  Record<string, { readonly type: string; readonly etag: string; readonly text: string }>
>;
