"""`corum doctor`: finds what is wrong with a cluster, or soon will be.

`facts` asks the members, with `pages`, `samples`, `certificates`, `live_data` and `tokens`.
`rules` turns the facts into `findings`, with `member_rules`, `space_rules` and `machine_rules`.
"""
