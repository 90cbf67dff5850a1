/** A changed value, as in "Jobs at once 8 → 12". */
export function OldAndNew(props: {
  readonly label: string;
  readonly old: string;
  readonly new: string;
}) {
  return (
    <span class="was">
      {props.label} <span>{props.old} →</span> <b>{props.new}</b>
    </span>
  );
}
