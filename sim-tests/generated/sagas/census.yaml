# Each row matches, and its command changes it.
saga: census
starts_on: [item.opened]
correlate: { item.opened: event.aggregate_id }
on_event:
  item.opened:
    - when: state == null
      set: { id: = event.aggregate_id }
      work:
        - name: visit
          for_rows: { total: { view: totals, filter: count >= $least, with: { least: 1 } } }
          at_once: 2
          command:
            aggregate: tally
            id: = total.id
            name: record
            payload: { by: = event.payload.path + '/census/' + total.id, fails: = total.id == 'e1' }
  visit.finished: { complete: true }
