import { useBoard } from '../hooks.ts';

/** Announces new rows, such as "12 new jobs". It is always there, so that the rows below it never move. */
export function Fresh(props: {
  readonly news: string | false | undefined;
  readonly calm: string;
  readonly show: () => void;
}) {
  const calm = useBoard().overview.value?.live_database ? 'May be out of date' : props.calm;
  return (
    <button type="button" class={props.news ? 'fresh' : 'fresh calm'} onClick={props.show}>
      {props.news || `${calm} · Refresh`}
    </button>
  );
}
