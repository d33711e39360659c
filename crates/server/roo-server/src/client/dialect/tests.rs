use proptest::prelude::*;

use super::*;

const RECORDED: &str = include_str!("handshakes.txt");

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<_> = hex.chars().map(|c| c.to_digit(16).unwrap()).collect();
    let bytes = digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]);
    bytes.map(|byte| u8::try_from(byte).unwrap()).collect()
}

fn selection(version: u8, flags: [u8; 2]) -> Selection {
    Selection::of(&[0, 0, 0, version, flags[0], flags[1]]).unwrap()
}

fn decompressed(mut blocks: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    while let Some((block, rest)) = split_block(blocks).unwrap() {
        plain.extend(decompress(block).unwrap());
        blocks = rest;
    }
    assert!(blocks.is_empty());
    plain
}

#[test]
fn recorded_connections_are_translated_to_apaches_format_and_back() {
    let mut dialect = None;
    let mut cases = 0;
    let mut lines = RECORDED.lines().filter(|line| !line.starts_with('#'));
    while let Some(line) = lines.next() {
        let (kind, wire) = line.split_once(' ').unwrap();
        if kind == "case" {
            dialect = None;
            cases += 1;
            continue;
        }
        let wire = bytes(wire);
        let plain = bytes(lines.next().unwrap().strip_prefix("= ").unwrap());
        let Some(dialect) = &mut dialect else {
            let selected = Selection::of(&wire[4..]).unwrap();
            assert_eq!(wire.len(), plain.len() + selected.flag_bytes());
            assert_eq!(wire[8 + selected.flag_bytes()..], plain[8..]);
            dialect = Some(Dialect::new(selected, 1000));
            continue;
        };
        if kind == ">" {
            // However the bytes arrive.
            let mut input = Vec::new();
            for part in wire.chunks(7) {
                dialect.receive(part, &mut input).unwrap();
            }
            assert_eq!(input, plain);
        } else {
            let mut output = plain;
            let is_response = !dialect.is_handshake_done;
            dialect.send(&mut output);
            dialect.on_output_sent();
            if dialect.selection.is_compressed && !is_response {
                assert_eq!(decompressed(&output), decompressed(&wire));
            } else {
                assert_eq!(output, wire);
            }
        }
    }
    assert_eq!(cases, 5);
}

#[test]
fn only_clickhouse_selects_another_format() {
    for version in [0, 1, 9, 13] {
        assert_eq!(Selection::of(&[0, 0, 0, version, 1, 1, 1]), None);
    }
    assert_eq!(Selection::of(&[0, 0, 0]), None);
}

/// Sends the xids of requests, and returns how the server sees them, and those in the replies.
fn exchange(dialect: &mut Dialect, xids: &[i64]) -> (Vec<i32>, Vec<i64>) {
    let mut requests = Vec::new();
    for xid in xids {
        put_frame(&mut requests, &xid.to_be_bytes(), b"body");
    }
    let mut frames = Vec::new();
    dialect.receive(&requests, &mut frames).unwrap();
    let mut short = Vec::new();
    let mut rest = frames.as_slice();
    while let Some((frame, after)) = split_frame(rest) {
        short.push(i32::from_be_bytes(frame[..4].try_into().unwrap()));
        rest = after;
    }
    dialect.send(&mut frames);
    dialect.on_output_sent();
    let mut long = Vec::new();
    let mut rest = frames.as_slice();
    while let Some((frame, after)) = split_frame(rest) {
        long.push(i64::from_be_bytes(frame[..8].try_into().unwrap()));
        rest = after;
    }
    (short, long)
}

#[test]
fn replies_have_the_long_xids_of_their_requests() {
    let mut dialect = Dialect::new(selection(11, [0, 0]), 1000);
    dialect.is_handshake_done = true;
    for xids in [
        [1, 2, -2, 3],
        [(1 << 31) - 2, (1 << 31) - 1, 1 << 31, (1 << 31) + 1],
        [(1 << 40) - 1, 1 << 40, -4, (1 << 40) + 1],
        [(1 << 40) + 2, -2, (1 << 40) + 3, i64::MAX],
    ] {
        let (short, long) = exchange(&mut dialect, &xids);
        assert_eq!(long, xids);
        let negative = |xid: &i32| *xid < 0;
        let special: Vec<_> = short.iter().copied().filter(negative).collect();
        let expected: Vec<_> = xids.iter().filter(|xid| **xid < 0).collect();
        assert_eq!(special.len(), expected.len());
    }
}

#[test]
fn invalid_blocks_and_requests_are_refused() {
    let mut block = Vec::new();
    compress(b"0123456789", &mut block);
    for at in 0..block.len() {
        let mut damaged = block.clone();
        damaged[at] ^= 1;
        let mut dialect = Dialect::new(selection(10, [0, 0]), 1000);
        let mut input = Vec::new();
        let result = dialect.receive(&damaged, &mut input);
        // A longer one may still be on its way.
        assert!(
            result.is_err() || (!dialect.has_block() && input.is_empty()),
            "{at}"
        );
    }
    let mut dialect = Dialect::new(selection(11, [0, 0]), 1000);
    let mut receive = |bytes: &[u8]| dialect.receive(bytes, &mut Vec::new());
    assert_eq!(receive(&[0, 0, 4, 0]), Err(Violation::Length));
    assert_eq!(receive(&[0xFF, 0, 0, 0]), Err(Violation::Length));
    assert_eq!(receive(&[0, 0, 0, 1, 9]), Err(Violation::Length));
    let mut dialect = Dialect::new(selection(12, [0, 0]), 1000);
    let mut receive = |bytes: &[u8]| dialect.receive(bytes, &mut Vec::new());
    assert_eq!(receive(&[0, 0, 0, 1, 9, 2]), Err(Violation::Trace));
    let endless = [[0, 0, 0, 1, 9, 1].as_slice(), &[b'x'; TRACE_BYTES]].concat();
    assert_eq!(receive(&endless), Err(Violation::Trace));
}

#[test]
fn a_small_block_cannot_take_much_memory() {
    let mut block = Vec::new();
    compress(&vec![0; BLOCK_BYTES + 1], &mut block);
    let mut dialect = Dialect::new(selection(10, [0, 0]), 1000);
    // The header is enough to see it.
    let header = &block[..BLOCK_HEADER];
    assert_eq!(
        dialect.receive(header, &mut Vec::new()),
        Err(Violation::Block)
    );
    // Blocks that arrive together are decompressed in several turns.
    block.clear();
    compress(&vec![0; BLOCK_BYTES], &mut block);
    let mut dialect = Dialect::new(selection(10, [0, 0]), 1000);
    let mut input = Vec::new();
    dialect.receive(&block.repeat(3), &mut input).unwrap();
    assert_eq!((input.len(), dialect.has_block()), (BLOCK_BYTES, true));
    dialect.receive(&[], &mut input).unwrap();
    dialect.receive(&[], &mut input).unwrap();
    assert_eq!((input.len(), dialect.has_block()), (3 * BLOCK_BYTES, false));
}

proptest! {
    #[test]
    fn blocks_keep_their_content(plain: Vec<u8>) {
        let mut block = Vec::new();
        compress(&plain, &mut block);
        prop_assert_eq!(decompressed(&block), plain);
    }

    #[test]
    fn no_input_causes_a_panic(version in 10u8..13, flags: [bool; 2], parts: Vec<Vec<u8>>) {
        let mut dialect = Dialect::new(selection(version, flags.map(u8::from)), 1000);
        let mut input = Vec::new();
        let _ = parts.iter().try_for_each(|part| dialect.receive(part, &mut input));
    }
}
