;; A contract for tests. It counts its calls in its state, emits the count's last digit, and judges a batch by its number of records:
;; 2 is denied, 3 held for an hour, 4 loops, 5 traps, 6 grows without end, 7 is held for 200 ms, 8 cannot be fetched.
(module
  (import "waybill" "number" (func $number (param i32) (result i64)))
  (import "waybill" "deny" (func $deny (param i32 i32)))
  (import "waybill" "hold" (func $hold (param i32 i32 i64)))
  (import "waybill" "state_get" (func $get (param i32 i32 i32 i32) (result i32)))
  (import "waybill" "state_set" (func $set (param i32 i32 i32 i32)))
  (import "waybill" "emit" (func $emit (param i32 i32 i32 i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "calls" "not now" "look first")
  ;; This would count faster if memory outlived a call.
  (global $step (mut i32) (i32.const 0))

  (func $count
    (global.set $step (i32.add (global.get $step) (i32.const 1)))
    (drop (call $get (i32.const 0) (i32.const 5) (i32.const 32) (i32.const 4)))
    (i32.store (i32.const 32) (i32.add (i32.load (i32.const 32)) (global.get $step)))
    (call $set (i32.const 0) (i32.const 5) (i32.const 32) (i32.const 4))
    (i32.store8 (i32.const 36) (i32.add (i32.const 48) (i32.rem_u (i32.load (i32.const 32)) (i32.const 10))))
    (call $emit (i32.const 0) (i32.const 5) (i32.const 36) (i32.const 1)))

  (func $has (param $records i64) (result i32)
    (i64.eq (call $number (i32.const 3)) (local.get $records)))

  (func (export "on_produce")
    (call $count)
    (if (call $has (i64.const 2)) (then (call $deny (i32.const 5) (i32.const 7))))
    (if (call $has (i64.const 3)) (then (call $hold (i32.const 12) (i32.const 10) (i64.const 3600000))))
    (if (call $has (i64.const 4)) (then (loop $again (drop (call $has (i64.const 0))) (br $again))))
    (if (call $has (i64.const 5)) (then unreachable))
    (if (call $has (i64.const 6)) (then (loop $again (drop (memory.grow (i32.const 1))) (br $again))))
    (if (call $has (i64.const 7)) (then (call $hold (i32.const 12) (i32.const 10) (i64.const 200)))))

  (func (export "on_fetch")
    (if (call $has (i64.const 8)) (then (call $deny (i32.const 5) (i32.const 7)))))

  ;; It traps at offset 0.
  (func (export "on_deliver")
    (call $count)
    (if (i64.eqz (call $number (i32.const 2))) (then unreachable))))
