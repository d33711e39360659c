use alloc::vec;

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Op {
    Place(usize),
    Replace(usize, usize),
    Release(usize),
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    // Only a few sizes, so that chunks become full. They include sizes on both sides of each
    // limit.
    let len = || prop_oneof![0..12usize, 505..512usize, 4090..4096usize];
    let op = prop_oneof![
        4 => len().prop_map(Op::Place),
        2 => (any::<usize>(), len()).prop_map(|(at, len)| Op::Replace(at, len)),
        3 => any::<usize>().prop_map(Op::Release),
    ];
    prop::collection::vec(op, 0..1_000)
}

/// A name and data with `len` bytes in total. The bytes depend on `step`.
fn pieces(len: usize, step: usize) -> (Vec<u8>, Vec<u8>) {
    let byte = |at: usize| (at * 7 + step * 13).to_le_bytes()[0];
    let bytes: Vec<u8> = (0..len).map(byte).collect();
    let (name, data) = bytes.split_at(len / 3);
    (name.to_vec(), data.to_vec())
}

/// Each node's blob, and the bytes that it should have.
type Model = Vec<(Blob, Vec<u8>, Vec<u8>)>;

fn release(blobs: &mut Blobs, model: &mut Model, node: usize) {
    let (blob, ..) = core::mem::replace(&mut model[node], (Blob::EMPTY, vec![], vec![]));
    if let Some(moved) = blobs.release(blob) {
        let blob = &mut model[moved.owner as usize].0;
        *blob = blob.after(moved);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn blobs_keep_their_bytes_and_leave_no_gaps(ops in ops()) {
        let (mut blobs, mut model) = (Blobs::new(), Model::new());
        for (step, op) in ops.into_iter().enumerate() {
            match op {
                Op::Place(len) => {
                    let (name, data) = pieces(len, step);
                    model.push((blobs.insert(model.len().try_into()?, &name, &data), name, data));
                }
                Op::Replace(at, len) if !model.is_empty() => {
                    let at = at % model.len();
                    let (old, name, _) = model[at].clone();
                    let data = pieces(len, step).1;
                    let blob = blobs.overwrite(old, name.len(), &data).unwrap_or_else(|| {
                        release(&mut blobs, &mut model, at);
                        blobs.insert(at.try_into().unwrap(), &name, &data)
                    });
                    model[at] = (blob, name, data);
                }
                Op::Release(at) if !model.is_empty() => {
                    let at = at % model.len();
                    release(&mut blobs, &mut model, at);
                }
                Op::Replace(..) | Op::Release(_) => {}
            }
        }
        let mut needed = 0;
        for (blob, name, data) in model {
            prop_assert_eq!(blobs.head(blob, name.len()), &name);
            prop_assert_eq!(blobs.rest(blob, name.len()), data);
            if blob.len() > 0 {
                needed += class_of(blob.len()).map_or(blob.len() + OWNER_BYTES, |it| it.slot_bytes);
            }
        }
        let used: usize = blobs.chunks.iter().map(|(_, it)| it.bytes.len()).sum();
        prop_assert_eq!(used, needed);
    }
}

#[test]
fn a_small_blob_takes_at_most_seven_bytes_more_than_its_length() {
    let mut blobs = Blobs::new();
    for node in 0..1_280 {
        blobs.insert(node, b"n00000001", &[1; 100]);
    }
    let held: usize = blobs.chunks.iter().map(|(_, it)| it.bytes.capacity()).sum();
    assert_eq!(held, 1_280 * 116);
}
